# Run this with make dist or make release, which set the variables. See CONTRIBUTING.md.
#
# The release notes replace the generated commit list. Do not set changelog.disable, which would drop them too.
version: 2
project_name: outboxd
snapshot:
  version_template: "{{ .Env.DIST_VERSION }}"
before:
  hooks:
    - make completions
# The commit and its date come from the Makefile, because goreleaser knows neither in a clone without a remote.
builds:
  - main: ./cmd/outboxd
    env: [CGO_ENABLED=0]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags: -s -w -X main.version={{ .Version }} -X main.commit={{ .Env.COMMIT }}
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
archives:
  # No test runs the macOS binaries, and their archives' names say so.
  - name_template: '{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}{{ if eq .Os "darwin" }}_untested{{ end }}'
    files:
      - { src: "{{ .Env.ARCHIVE_FILES }}", dst: . } # chosen by deploy/release/files
      - { src: bin/completions, dst: completions }
nfpms:
  - formats: [deb]
    file_name_template: "{{ .ProjectName }}_{{ .Version }}_{{ .Arch }}"
    maintainer: The outboxd authors
    homepage: https://github.com/outboxd/outboxd
    license: Apache-2.0
    section: database
    priority: optional
    description: |-
      publishes a transactional outbox to Kafka
      outboxd reads the rows of an outbox table from the log of Postgres, MySQL
      or MariaDB, and publishes them to Kafka in commit order.
    recommends: [ca-certificates]
    contents:
      - { src: deploy/systemd/outboxd.service, dst: /usr/lib/systemd/system/outboxd.service, file_info: &public { mode: 0644 } }
      - { src: deploy/systemd/outboxd@.service, dst: /usr/lib/systemd/system/outboxd@.service, file_info: *public }
      - { src: deploy/systemd/outboxd.env, dst: /etc/outboxd/outboxd.env, type: config|noreplace, file_info: { mode: 0600 } }
      - { src: bin/completions/outboxd.bash, dst: /usr/share/bash-completion/completions/outboxd, file_info: *public }
      - { src: bin/completions/outboxd.zsh, dst: /usr/share/zsh/vendor-completions/_outboxd, file_info: *public }
      - { src: bin/completions/outboxd.fish, dst: /usr/share/fish/vendor_completions.d/outboxd.fish, file_info: *public }
      - { src: LICENSE, dst: /usr/share/doc/outboxd/copyright, file_info: *public }
    scripts:
      postinstall: deploy/debian/postinst
      preremove: deploy/debian/prerm
      postremove: deploy/debian/postrm
sboms: # a CycloneDX bill of materials for each binary
  - artifacts: binary
    cmd: go
    args: [run, "github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0", bin, -json, -output, $document, $artifact]
    documents: ["{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]
checksum:
  name_template: SHA256SUMS
  extra_files:
    - glob: "{{ if not .IsSnapshot }}bin/image.tar{{ end }}"
release:
  prerelease: auto
  extra_files:
    - glob: bin/image.tar
