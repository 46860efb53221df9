package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
)

type versionInfo struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

func readVersion() versionInfo {
	info, _ := debug.ReadBuildInfo()
	return resolveVersion(version, commit, info)
}

// pseudoVersion matches the timestamp and commit that end the version of an untagged commit.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})$`)

// resolveVersion prefers the values set by the linker and falls back to the build info, which may be nil.
// A build from the module cache has no VCS settings, so its commit is known only from a pseudo-version.
func resolveVersion(version, commit string, info *debug.BuildInfo) versionInfo {
	var moduleVersion, revision string
	if info != nil {
		if info.Main.Version != "(devel)" {
			moduleVersion = info.Main.Version
		}
		if m := pseudoVersion.FindStringSubmatch(moduleVersion); m != nil {
			revision = m[1]
		}
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				revision = s.Value
			}
		}
	}
	return versionInfo{cmp.Or(version, moduleVersion, "dev"), cmp.Or(commit, revision, "unknown"), runtime.Version()}
}

func versionCommand(_ context.Context, p *process, args []string) error {
	f, _ := flags("version")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	v := readVersion()
	if *asJSON {
		return p.printJSON(v)
	}
	return p.print(fmt.Sprintf("outboxd %s (commit %s, %s)\n", v.Version, v.Commit, v.Go))
}
