# To release, update CHANGELOG.md and run:
#
#   git tag v1.2.3 && goreleaser release --clean --release-notes CHANGELOG.md
#
# The notes replace the generated commit list. Do not set changelog.disable, which would drop them too.
#
# For a dry run into dist/: goreleaser release --snapshot --clean
version: 2
project_name: outboxd
before:
  hooks:
    - make image VERSION={{ .Version }} COMMIT={{ .ShortCommit }}
builds:
  - main: ./cmd/outboxd
    env: [CGO_ENABLED=0]
    goos: [linux]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags: -s -w -X main.version={{ .Version }} -X main.commit={{ .ShortCommit }}
    mod_timestamp: "{{ .CommitTimestamp }}"
archives:
  - files: [LICENSE, README.md, CHANGELOG.md, SECURITY.md, CONTRIBUTING.md, docs/*.*, docs/adr/*, deploy/grafana/*, deploy/kubernetes/**/*, deploy/prometheus/*, deploy/systemd/*]
sboms: # a CycloneDX bill of materials for each binary
  - artifacts: binary
    cmd: go
    args: [run, "github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0", bin, -json, -output, $document, $artifact]
    documents: ["{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]
checksum:
  name_template: SHA256SUMS
release:
  extra_files:
    - glob: bin/image.tar
