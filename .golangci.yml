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
    - containedctx # a context comes first and is never stored
    - depguard # the import law, below
    - dupword
    - durationcheck
    - errorlint
    - fatcontext
    - gocheckcompilerdirectives
    - gochecknoinits # parts are built by a switch, never registered
    - gocritic
    - godox # what is missing is said in the docs, not in the code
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
  # Not enabled on purpose: complexity and length gates (cyclop, funlen, gocognit, nestif, lll): budgets are to notice,
  # not to enforce; gochecknoglobals: it can't tell a constant table from a variable; errname: a contract's error may be
  # named for what it is (sink.Refusal); predeclared: a method may be called print.

  settings:
    errcheck:
      exclude-functions:
        # Closing what was only read, or what is thrown away after another error, has nothing to report.
        - (net.Conn).Close
        - (net.Listener).Close
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (*os.File).Close
        # Text for a person: when the terminal is gone there is nobody to tell. Results are flushed, and Flush is checked.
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
          disabled: true # a parameter may be called source or url in a package that imports it; the compiler tells misuse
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
          disabled: true # the names in an interface's method tell what is ignored
        - name: var-declaration
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments are revive's
        - -ST1003 # underscores in test names and wire names are meant
        - -ST1020 # the form of comments on methods is revive's
        - -ST1021 # the form of comments on types is revive's
        - -ST1022 # the form of comments on variables is revive's
        - -QF* # quick fixes offer another spelling of right code
    unparam:
      check-exported: false

    # The import law: a star, not a web. Contracts import no third party; an implementation imports its own contract and
    # its own library; the engine imports contracts only; internal/app wires. Tests obey the same rules.
    depguard:
      rules:
        contract-source:
          list-mode: strict
          files: ["${config-path}/source/*.go"]
          allow: [$gostd]
        contract-sink:
          list-mode: strict
          files: ["${config-path}/sink/*.go"]
          allow: [$gostd]
        contract-checkpoint:
          list-mode: strict
          files: ["${config-path}/checkpoint/*.go"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
        suites: # contract suites and fakes: the contract, and what the engine understands
          list-mode: strict
          files:
            - "${config-path}/source/sourcetest/*.go"
            - "${config-path}/sink/sinktest/*.go"
            - "${config-path}/checkpoint/checkpointtest/*.go"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/internal/fault$
            - go.uber.org/goleak
        transform: # pure: rows in, messages out
          list-mode: strict
          files: ["${config-path}/transform/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/transform
            - github.com/outboxd/outboxd/internal/fault$
        pipeline: # the engine: contracts only, never an implementation
          list-mode: strict
          files: ["${config-path}/internal/pipeline/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/pipeline
            - go.uber.org/zap
            - go.uber.org/goleak
        source-texts:
          list-mode: strict
          files: ["${config-path}/source/internal/texts/**"]
          allow: [$gostd]
        source-postgres:
          list-mode: strict
          files: ["${config-path}/source/postgres/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/source/internal/texts$
            - github.com/outboxd/outboxd/source/postgres
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/internal/boundedfile$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/preflight$
            - github.com/outboxd/outboxd/internal/snapshot$
            - golang.org/x/sys/unix$ # the log's own socket
            - golang.org/x/net/nettest$ # its contract
            - github.com/jackc/pgx/v5
            - github.com/jackc/pglogrepl
            - go.uber.org/zap
            - go.uber.org/goleak
        source-mysql:
          list-mode: strict
          files: ["${config-path}/source/mysql/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/source/internal/texts$
            - github.com/outboxd/outboxd/source/mysql
            - github.com/outboxd/outboxd/source/sourcetest$
            - github.com/outboxd/outboxd/internal/boundedfile$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/preflight$
            - github.com/outboxd/outboxd/internal/snapshot$
            - github.com/go-mysql-org/go-mysql
            - github.com/google/uuid # of GTIDs, as go-mysql has them
            - github.com/klauspost/compress/zstd # compressed transactions
            - golang.org/x/text/encoding # the server's character sets
            - go.uber.org/zap
            - go.uber.org/goleak
        sink-kafka:
          list-mode: strict
          files: ["${config-path}/sink/kafka/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/sink/kafka
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/kafkaconn$
            - github.com/outboxd/outboxd/internal/preflight$
            - github.com/IBM/sarama
            - go.uber.org/zap
            - go.uber.org/goleak
        sink-stdout:
          list-mode: strict
          files: ["${config-path}/sink/stdout/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/sink$
            - github.com/outboxd/outboxd/sink/stdout
            - github.com/outboxd/outboxd/sink/sinktest$
            - github.com/outboxd/outboxd/internal/fault$
            - go.uber.org/zap
            - go.uber.org/goleak
        checkpoint-file:
          list-mode: strict
          files: ["${config-path}/checkpoint/file/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/checkpoint/file
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/internal/boundedfile$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/preflight$
            - go.uber.org/zap
            - go.uber.org/goleak
        checkpoint-topic:
          list-mode: strict
          files: ["${config-path}/checkpoint/topic/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/checkpoint$
            - github.com/outboxd/outboxd/checkpoint/topic
            - github.com/outboxd/outboxd/checkpoint/checkpointtest$
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/kafkaconn$
            - github.com/outboxd/outboxd/internal/preflight$
            - github.com/IBM/sarama
            - go.uber.org/zap
            - go.uber.org/goleak
        admin: # HTTP, fed by funcs: no engine
          list-mode: strict
          files: ["${config-path}/internal/admin/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/internal/admin
            - github.com/outboxd/outboxd/internal/fault$
            - go.uber.org/zap
            - go.uber.org/goleak
        snapshot: # shared by the sources; asks no database
          list-mode: strict
          files: ["${config-path}/internal/snapshot/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/source$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/snapshot$
        leaves: # packages that everybody may import import nobody
          list-mode: strict
          files:
            - "${config-path}/internal/boundedfile/**"
            - "${config-path}/internal/fault/**"
            - "${config-path}/internal/preflight/**"
            - "${config-path}/internal/verify/**"
          allow:
            - $gostd
            - github.com/outboxd/outboxd/internal/fault$
        debezium: # transform says which patterns it takes
          list-mode: strict
          files: ["${config-path}/internal/debezium/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/transform$
            - github.com/outboxd/outboxd/internal/fault$
        cmd:
          list-mode: strict
          files: ["${config-path}/cmd/outboxd/**"]
          allow:
            - $gostd
            - github.com/outboxd/outboxd/cmd
            - github.com/outboxd/outboxd/internal/app
            - github.com/outboxd/outboxd/internal/config
            - github.com/outboxd/outboxd/internal/boundedfile$
            - github.com/outboxd/outboxd/internal/fault$
            - github.com/outboxd/outboxd/internal/preflight$ # what check prints
            - github.com/outboxd/outboxd/internal/admin$ # what status and the running instance answer
            - github.com/outboxd/outboxd/internal/verify$ # what verify prints
            - github.com/outboxd/outboxd/internal/debezium$ # what import-debezium prints
            - github.com/outboxd/outboxd/checkpoint$ # what checkpoint show prints
            - go.uber.org/zap
            - go.uber.org/goleak
        # Each library has one home; the rules below hold wherever no strict list above does (internal/app, config, …).
        home-mysql:
          list-mode: lax
          files: ["$all", "!${config-path}/source/mysql/**", "!${config-path}/test/**"]
          deny:
            - { pkg: github.com/go-mysql-org, desc: "go-mysql lives in source/mysql alone" }
            - { pkg: github.com/go-sql-driver, desc: "MySQL connections are made in source/mysql alone" }
        home-postgres:
          list-mode: lax
          files: ["$all", "!${config-path}/source/postgres/**", "!${config-path}/test/**"]
          deny:
            - { pkg: github.com/jackc, desc: "pgx and pglogrepl live in source/postgres alone" }
        home-kafka:
          list-mode: lax
          files:
            - "$all"
            - "!${config-path}/sink/kafka/**"
            - "!${config-path}/checkpoint/topic/**"
            - "!${config-path}/internal/kafkaconn/**"
            - "!${config-path}/test/**"
          deny:
            - { pkg: github.com/IBM/sarama, desc: "sarama lives in sink/kafka, checkpoint/topic and internal/kafkaconn alone" }
        home-prometheus:
          list-mode: lax
          files: ["$all", "!${config-path}/internal/metrics/**", "!${config-path}/test/**"]
          deny:
            - { pkg: github.com/prometheus, desc: "Prometheus lives in internal/metrics alone" }
        product:
          list-mode: lax
          files: ["$all", "!${config-path}/test/**", "!${config-path}/cmd/outboxd-msk-token/**", "!${config-path}/deploy/**"]
          deny:
            - { pkg: github.com/twmb, desc: "franz-go and kfake are for the module in test/" }
            - { pkg: github.com/outboxd/outboxd/test, desc: "the product does not import its tests" }
            - { pkg: log$, desc: "a zap logger is passed in" }
            - { pkg: log/slog, desc: "a zap logger is passed in" }
        checker: # judges the product, so it shares no code with it
          list-mode: lax
          files: ["${config-path}/test/checker/**"]
          allow: [github.com/outboxd/outboxd/test]
          deny:
            - { pkg: github.com/outboxd/outboxd, desc: "the checker shares no code with the product" }
            - { pkg: github.com/IBM/sarama, desc: "the checker reads with another client than the product" }

  exclusions:
    generated: strict
    rules:
      - path: _test\.go
        linters: [errcheck]
        source: "^\\s*defer " # a test's clean-up; what matters is checked before
      - path: (_test\.go|^test/)
        linters: [noctx] # a test has its own deadline
      - path: _test\.go
        linters: [unparam] # a test helper keeps its parameter for the next case
      - path: ^test/
        linters: [containedctx] # a proxy or a load generator lives as long as the test whose context it holds

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
