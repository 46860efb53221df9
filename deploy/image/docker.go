package main

import (
	"encoding/json"
	"path"
	"regexp"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

const repository = "outboxd"

var invalidInTag = regexp.MustCompile(`[^\w.-]`)

// tagOf returns the tag for a version. A tag cannot have the + of 1.2.3+4.gCOMMIT.
func tagOf(version string) string { return invalidInTag.ReplaceAllString(version, "_") }

// nameAnnotations name the image for the tools that read index.json, including Docker's containerd store.
func nameAnnotations(tag string) map[string]string {
	return map[string]string{
		"io.containerd.image.name":          "docker.io/library/" + repository + ":" + tag,
		"org.opencontainers.image.ref.name": tag,
	}
}

// writeDockerManifest adds the manifest.json that Docker's classic store reads instead of index.json.
// That store keeps one architecture under a name, whichever it loads last, so each gets its own: TAG-ARCH.
func writeDockerManifest(dir layout.Path, index v1.ImageIndex, tag string) error {
	images, err := index.IndexManifest()
	if err != nil {
		return err
	}
	var entries tarball.Manifest
	for _, descriptor := range images.Manifests {
		image, err := index.Image(descriptor.Digest)
		if err != nil {
			return err
		}
		manifest, err := image.Manifest()
		if err != nil {
			return err
		}
		entry := tarball.Descriptor{
			Config:   blobPath(manifest.Config),
			RepoTags: []string{repository + ":" + tag + "-" + descriptor.Platform.Architecture},
		}
		for _, layer := range manifest.Layers {
			entry.Layers = append(entry.Layers, blobPath(layer))
		}
		entries = append(entries, entry)
	}
	text, err := json.Marshal(entries)
	if err != nil {
		return err
	}
	return dir.WriteFile("manifest.json", text, 0o644)
}

func blobPath(blob v1.Descriptor) string {
	return path.Join("blobs", blob.Digest.Algorithm, blob.Digest.Hex)
}
