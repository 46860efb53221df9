package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

// readTar returns the entries of an archive by name, with their data in PAXRecords["content"].
func readTar(t *testing.T, r io.Reader) map[string]tar.Header {
	t.Helper()
	files := map[string]tar.Header{}
	for in := tar.NewReader(r); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		h.PAXRecords = map[string]string{"content": string(content)}
		files[h.Name] = *h
	}
}

func decodeJSON[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

// The image must be minimal and run as non-root. The layout must have a single top-level
// entry, which skopeo and podman require.
func TestImageIsMinimalAndRuns(t *testing.T) {
	out := filepath.Join(t.TempDir(), "outboxd.tar")
	if err := build(t.Context(), options{source: "../..", version: "v1.2.3+4.gabc", commit: "abc", out: out, arches: []string{"amd64", "arm64"}}); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(out)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	files := readTar(t, file)
	blob := func(digest v1.Hash) string { return files["blobs/sha256/"+digest.Hex].PAXRecords["content"] }
	all := decodeJSON[v1.IndexManifest](t, files["index.json"].PAXRecords["content"]).Manifests
	if len(all) != 1 || all[0].MediaType != types.OCIImageIndex {
		t.Fatalf("the layout lists %+v", all)
	}
	if got, want := all[0].Annotations["io.containerd.image.name"], "docker.io/library/outboxd:v1.2.3_4.gabc"; got != want {
		t.Errorf("the image is named %q, want %q", got, want)
	}
	index := decodeJSON[v1.IndexManifest](t, blob(all[0].Digest))
	var arches []string
	for _, m := range index.Manifests {
		arches = append(arches, m.Platform.Architecture)
		manifest := decodeJSON[v1.Manifest](t, blob(m.Digest))
		config := decodeJSON[v1.ConfigFile](t, blob(manifest.Config.Digest))
		requireDockerArchive(t, out, "outboxd:v1.2.3_4.gabc-"+m.Platform.Architecture, manifest.Config.Digest)
		c := config.Config
		if c.User != "65532:65532" || !slices.Equal(c.Entrypoint, []string{"/outboxd"}) || !slices.Contains(c.Env, "OUTBOXD_ON_STOP=hold") ||
			!slices.Contains(c.Env, "OUTBOXD_HTTP_ADDR=:8080") || c.Labels["org.opencontainers.image.version"] != "v1.2.3+4.gabc" || config.Architecture != m.Platform.Architecture {
			t.Errorf("%s: config %+v", m.Platform.Architecture, config)
		}
		if len(manifest.Layers) != 1 {
			t.Fatalf("%d layers", len(manifest.Layers))
		}
		packed, err := gzip.NewReader(bytes.NewReader([]byte(blob(manifest.Layers[0].Digest))))
		if err != nil {
			t.Fatal(err)
		}
		root := readTar(t, packed)
		if len(root) != 9 || root["outboxd"].Mode != 0o755 || !strings.Contains(root["etc/ssl/certs/ca-certificates.crt"].PAXRecords["content"], "BEGIN CERTIFICATE") {
			t.Errorf("%s: unexpected root filesystem with %d entries", m.Platform.Architecture, len(root))
		}
		for name, h := range root {
			if writable := h.Uid != 0 || h.Gid != 0 || h.Mode&0o022 != 0; writable != (name == "var/lib/outboxd/" || name == "tmp/") {
				t.Errorf("%s: %s is owned by %d:%d with mode %o", m.Platform.Architecture, name, h.Uid, h.Gid, h.Mode)
			}
		}
		if m.Platform.Architecture == runtime.GOARCH {
			requireServes(t, unpack(t, root), c.Env)
		}
	}
	if !slices.Equal(arches, []string{"amd64", "arm64"}) {
		t.Errorf("images for %v", arches)
	}
}

// requireDockerArchive loads an image through manifest.json, as Docker's classic store does, and verifies its layers.
func requireDockerArchive(t *testing.T, archive, reference string, wantID v1.Hash) {
	t.Helper()
	tag, err := name.NewTag(reference)
	if err != nil {
		t.Fatal(err)
	}
	image, err := tarball.ImageFromPath(archive, &tag)
	if err != nil {
		t.Fatalf("load %s: %v", reference, err)
	}
	if err := validate.Image(image); err != nil {
		t.Errorf("validate %s: %v", reference, err)
	}
	if id, err := image.ConfigName(); id != wantID {
		t.Errorf("%s has the ID %s, %v; want %s", reference, id, err, wantID)
	}
}

// unpack extracts the image's root. File owners are applied only when the test runs as root.
func unpack(t *testing.T, root map[string]tar.Header) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for _, name := range slices.Sorted(maps.Keys(root)) { // parents sort before their children
		h, path := root[name], filepath.Join(dir, filepath.FromSlash(name))
		var err error
		if h.Typeflag == tar.TypeDir {
			err = os.Mkdir(path, 0o755)
		} else {
			err = os.WriteFile(path, []byte(h.PAXRecords["content"]), 0o600)
		}
		if err == nil && os.Geteuid() == 0 {
			err = os.Chown(path, h.Uid, h.Gid)
		}
		if err = errors.Join(err, os.Chmod(path, h.FileInfo().Mode())); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// requireServes runs the image's binary. As root it uses a chroot and the image's user, who must
// be able to write only to the designated directories. A read-only root is not tested because it
// needs a mount.
func requireServes(t *testing.T, dir string, env []string) {
	t.Helper()
	command := func(env []string, args ...string) *exec.Cmd {
		c := exec.CommandContext(t.Context(), filepath.Join(dir, "outboxd"), args...)
		c.Env, c.Dir = env, filepath.Join(dir, "var/lib/outboxd")
		if os.Geteuid() == 0 {
			c.Path, c.Args[0], c.Dir = "/outboxd", "/outboxd", "/var/lib/outboxd"
			c.SysProcAttr = &syscall.SysProcAttr{Chroot: dir, Credential: &syscall.Credential{Uid: user, Gid: user}}
		}
		return c
	}
	if out, err := command(env, "version").CombinedOutput(); err != nil || !strings.Contains(string(out), "v1.2.3") {
		t.Errorf("version: %v: %s", err, out)
	}
	// Without configuration it fails and names the missing variable.
	if out, err := command(env).CombinedOutput(); err == nil || !strings.Contains(string(out), "OUTBOXD_SOURCE_URL") {
		t.Errorf("without settings: %v: %s", err, out)
	}
	// With an unreachable database it keeps running and serves HTTP.
	env = append(env, "OUTBOXD_SOURCE_URL=postgres://u@127.0.0.1:1/d", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1", "OUTBOXD_HTTP_ADDR=127.0.0.1:0")
	if os.Geteuid() == 0 {
		for _, path := range []string{"/", "/etc", "/var/lib"} {
			out, err := command(append(env, "OUTBOXD_CHECKPOINT=file:"+path+"/checkpoint")).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "permission denied") {
				t.Errorf("want permission denied for a checkpoint in %s: %v: %s", path, err, out)
			}
		}
	}
	c := command(append(env, "OUTBOXD_CHECKPOINT=file:checkpoint"))
	log, err := c.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(log)
	for lines.Scan() {
		var line struct{ Msg, Address string }
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil || line.Msg != "listening" {
			continue
		}
		for _, path := range []string{"/livez", "/"} {
			if code, err := httpStatus(t, "http://"+line.Address+path); code != http.StatusOK {
				t.Errorf("%s: %d, %v", path, code, err)
			}
		}
		if err := c.Process.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
	}
	if err := c.Wait(); err != nil {
		t.Errorf("exit after SIGTERM: %v", err)
	}
}

func httpStatus(t *testing.T, url string) (code int, err error) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	a, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	return a.StatusCode, a.Body.Close()
}
