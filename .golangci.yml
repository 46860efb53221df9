version: "2"

run:
  timeout: 10m
  relative-path-mode: cfg # the same paths for the root module and for test/

linters:
  # errcheck, govet, ineffassign, staticcheck, unused
  default: standard
  enable:
    - asciicheck
    - bidichk
    - bodyclose
    - containedctx # a stored context needs a stated reason
    - depguard # the import rules below
    - dupword
    - durationcheck
    - errorlint
    - fatcontext
    - gocheckcompilerdirectives
    - gochecknoinits # a switch selects the parts; nothing registers itself
    - gocritic
    - godox # limits belong in the docs, not in TODO comments
    - intrange
    - makezero
    - misspell
    - nilerr
    - nilnesserr
    - noctx
    - nolintlint
    - reassign
    - revive
    - unconvert
    - unparam
    - usestdlibvars
    - usetesting
    - wastedassign
  # Not enabled on purpose: complexity and length gates (cyclop, funlen, gocognit, nestif, lll), which need judgment;
  # gochecknoglobals, which cannot distinguish a constant table from a variable; errname, because sink.Refusal is
  # released under that name; predeclared, because a method may be called print.

  settings:
    errcheck:
      exclude-functions:
        # The error of closing something that was only read, or that has already failed, is not useful.
        - (net.Conn).Close
        - (net.Listener).Close
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (*os.File).Close
        # A failed write to the terminal cannot be reported. Results are flushed, and Flush is checked.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (*bufio.Writer).WriteString
        - (*bufio.Writer).WriteByte
        - (*bufio.Writer).WriteRune
    gocritic:
      disabled-checks:
        - ifElseChain # a chain of conditions over different things reads better than a bare switch
        - exitAfterDefer # main and TestMain end by os.Exit, after the defers that matter have run in a function
    govet:
      enable: [nilness, unusedwrite]
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      # Naming these rules turns the others off: they are the doc and naming rules of this project.
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: import-shadowing
          disabled: true # a parameter may be called source or url in a package that imports it; the compiler catches misuse
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: unused-parameter
          disabled: true # parameter names document what a method ignores
        - name: var-declaration
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments are revive's
        - -ST1003 # underscores in test names and protocol names are intended
        - -ST1020 # the form of comments on methods is revive's
        - -ST1021 # the form of comments on types is revive's
        - -ST1022 # the form of comments on variables is revive's
        - -QF* # these only suggest other spellings of correct code
    unparam:
      check-exported: false

    # What the layers of docs/development/architecture.md leave open; internal/selftest/layers enforces those.
    # A file must pass every rule that matches it, and so must a test.
    # An import path that ends in $ is a single package, and any other is a prefix.
    depguard:
      rules:
        # What the lower layers and the public packages may import, including libraries.
        base:
          list-mode: strict
          files:
            - "${config-path}/internal/base/**"
          allow:
            - $gostd
            - go.uber.org/zap$
            - golang.org/x/text
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/cenkalti/backoff
        contracts:
          list-mode: strict
          files:
            - "${config-path}/source/*.go"
            - "${config-path}/source/{database,tenant,sortkey,creation,login}/*.go"
            - "${config-path}/sink/*.go"
            - "${config-path}/checkpoint/*.go"
            - "${config-path}/fault/*.go"
            - "${config-path}/preflight/*.go"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/preflight$
            - github.com/outboxd/outboxd/source
            - go.uber.org/zap
        contract-suites:
          list-mode: strict
          files:
            - "${config-path}/source/sourcetest/**"
            - "${config-path}/sink/sinktest/**"
            - "${config-path}/checkpoint/checkpointtest/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source/database$
            - github.com/outboxd/outboxd/source/tenant$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - go.uber.org/goleak
        clients:
          list-mode: lax
          files:
            - "${config-path}/internal/client/**"
          allow:
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/internal/client/
            - github.com/outboxd/outboxd/sink$
          deny:
            - { pkg: github.com/outboxd/outboxd, desc: "a client imports only contracts and other clients" }
        transform:
          list-mode: strict
          files:
            - "${config-path}/transform/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source/tenant$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/transform
        sources:
          list-mode: strict
          files:
            - "${config-path}/source/*/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/preflight$
            - github.com/outboxd/outboxd/source
            - go.uber.org/zap
            - go.uber.org/goleak
            - github.com/go-mysql-org/go-mysql
            - github.com/google/uuid
            - github.com/jackc/
            - github.com/klauspost/compress/zstd
            - golang.org/x/
        sinks:
          list-mode: strict
          files:
            - "${config-path}/sink/*/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/source/login$
            - github.com/outboxd/outboxd/preflight$
            - github.com/outboxd/outboxd/sink
            - go.uber.org/zap
            - go.uber.org/goleak
            - github.com/IBM/sarama
            - github.com/klauspost/compress
            - github.com/pierrec/lz4/v4
            - github.com/rcrowley/go-metrics
            - github.com/xdg-go/scram
            - golang.org/x/net
            - golang.org/x/oauth2
        stores:
          list-mode: strict
          files:
            - "${config-path}/checkpoint/file/**"
            - "${config-path}/checkpoint/topic/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/checkpoint/internal/
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink/kafka/kafkaconn$
            - go.uber.org/zap
            - go.uber.org/goleak
            - github.com/IBM/sarama
        engine: # contracts and the formats in the checkpoint, never an implementation
          list-mode: strict
          files:
            - "${config-path}/internal/pipeline/**"
            - "${config-path}/internal/deadletter/parking/**"
            - "${config-path}/internal/evidence/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/preflight$
            - github.com/outboxd/outboxd/source/database$
            - github.com/outboxd/outboxd/source/tenant$
            - github.com/outboxd/outboxd/source/creation$
            - github.com/outboxd/outboxd/source/sortkey$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/internal/evidence
            - github.com/outboxd/outboxd/internal/deadletter/parking$
            - github.com/outboxd/outboxd/internal/pipeline
            - go.uber.org/zap
            - go.uber.org/goleak

        # Limits within a layer.
        cmd:
          list-mode: lax
          files:
            - "${config-path}/cmd/outboxd/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/internal/pipeline, desc: "the engine is reached through internal/app and internal/server" }
        without-mysql:
          list-mode: lax
          files:
            - "${config-path}/source/postgres/**"
            - "${config-path}/source/internal/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/source/mysql, desc: "implementations do not import each other" }
        without-postgres:
          list-mode: lax
          files:
            - "${config-path}/source/mysql/**"
            - "${config-path}/source/internal/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/source/postgres, desc: "implementations do not import each other" }
        without-kafka:
          list-mode: lax
          files:
            - "${config-path}/sink/stdout/**"
            - "${config-path}/checkpoint/file/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/sink/kafka, desc: "implementations do not import each other" }
        stream: # the rule covers every package that stream could import, so it holds for indirect imports too
          list-mode: lax
          files:
            - "${config-path}/source/{postgres,mysql}/internal/**"
            - "!${config-path}/source/{postgres,mysql}/internal/{rows,admin}/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/source/postgres/internal/rows, desc: "the stream does not depend on the commands" }
            - { pkg: github.com/outboxd/outboxd/source/postgres/internal/admin, desc: "the stream does not depend on the commands" }
            - { pkg: github.com/outboxd/outboxd/source/mysql/internal/rows, desc: "the stream does not depend on the commands" }
            - { pkg: github.com/outboxd/outboxd/source/mysql/internal/admin, desc: "the stream does not depend on the commands" }
        decoders:
          list-mode: lax
          files:
            - "${config-path}/source/mysql/internal/binlog/**"
            - "${config-path}/source/postgres/internal/pgoutput/**"
          deny:
            - { pkg: net$, desc: "decoders do no I/O" }
            - { pkg: github.com/outboxd/outboxd/source/mysql/internal/client, desc: "decoders do no I/O" }
            - { pkg: github.com/outboxd/outboxd/source/postgres/internal/client, desc: "decoders do no I/O" }
        workers:
          list-mode: lax
          files:
            - "${config-path}/internal/accounting/{spill,maintenance,marking,purge}/**"
          deny:
            - { pkg: github.com/outboxd/outboxd/internal/config, desc: "a worker is given its parts" }
            - { pkg: github.com/outboxd/outboxd/internal/routing, desc: "a worker is given its parts" }
            - { pkg: github.com/outboxd/outboxd/internal/command, desc: "a worker is given its parts" }
        compare: # opens no connection
          list-mode: strict
          files:
            - "${config-path}/internal/accounting/compare/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source/database$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/source/creation$
            - github.com/outboxd/outboxd/source/sortkey$
            - github.com/outboxd/outboxd/internal/evidence
            - github.com/outboxd/outboxd/internal/accounting/
        admin: # presents the engine's status over HTTP, and knows no implementation
          list-mode: strict
          files:
            - "${config-path}/internal/server/admin/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source/database$
            - github.com/outboxd/outboxd/source/tenant$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/internal/evidence$
            - github.com/outboxd/outboxd/internal/pipeline$
            - github.com/outboxd/outboxd/internal/server/admin
            - go.uber.org/zap
            - go.uber.org/goleak
        translator: # opens no connection, and parses scripts without running them
          list-mode: strict
          files:
            - "${config-path}/internal/debezium/*.go"
            - "${config-path}/internal/debezium/connectconfig/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/source/tenant$
            - github.com/outboxd/outboxd/fault$
            - github.com/outboxd/outboxd/internal/base/
            - github.com/outboxd/outboxd/transform$
            - github.com/outboxd/outboxd/internal/config$
            - github.com/outboxd/outboxd/internal/debezium/connectconfig$
            - go.yaml.in/yaml/v3$
            - golang.org/x/text
            - mvdan.cc/sh/v3/syntax$

        # The product and its tests.
        product:
          list-mode: lax
          files: ["$all", "!${config-path}/test/**", "!${config-path}/cmd/outboxd-msk-token/**", "!${config-path}/deploy/**"]
          deny:
            - { pkg: github.com/twmb/franz-go/pkg/k, desc: "franz-go's Kafka client and kfake are for the module in test/" }
            - { pkg: github.com/outboxd/outboxd/test, desc: "the product does not import its tests" }
            - { pkg: log$, desc: "a zap logger is passed in" }
            - { pkg: log/slog, desc: "a zap logger is passed in" }
        checker: # verifies the product, so it shares no code with it
          list-mode: lax
          files: ["${config-path}/test/support/checker/**", "${config-path}/test/stress/histories/**"]
          allow: [github.com/outboxd/outboxd/test]
          deny:
            - { pkg: github.com/outboxd/outboxd, desc: "the checker shares no code with the product" }
            - { pkg: github.com/IBM/sarama, desc: "the checker uses a different Kafka client from the product" }

  exclusions:
    generated: strict
    rules:
      - path: (_test\.go|^test/e2e/)
        linters: [errcheck]
        source: "^\\s*defer " # a test's clean-up; what matters is checked before
      - path: (_test\.go|^test/)
        linters: [errcheck]
        source: "(^\\s*|case |{ )<-" # it waits for a goroutine to end; staticcheck rejects _ = <-done
      - path: (_test\.go|^test/)
        linters: [noctx] # a test has its own deadline
      - path: _test\.go
        linters: [unparam] # a test helper keeps its parameter for the next case
      - path: ^test/e2e/
        linters: [revive]
        text: "should have comment" # these test helpers are exported only for the directories below them
      - path: ^test/
        linters: [containedctx] # a proxy or a load generator lives as long as the test whose context it holds

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
