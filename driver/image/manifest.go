// This file reads image manifests, and selects an image for the node's platform.

package image

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// maxManifestSize limits manifests and image configurations.
const maxManifestSize = 4 << 20

// manifestTypes are the media types of manifests and indexes.
var manifestTypes = []string{
	oci.MediaTypeImageManifest, "application/vnd.docker.distribution.manifest.v2+json",
	oci.MediaTypeImageIndex, "application/vnd.docker.distribution.manifest.list.v2+json",
}

func readManifest(content []byte, m *oci.Manifest) error {
	if err := json.Unmarshal(content, m); err != nil {
		return driver.Invalidf("the image manifest is not valid JSON: %w", err)
	}
	if m.SchemaVersion == 1 {
		return driver.Invalidf("the image uses manifest schema 1, which was deprecated in 2019: rebuild and push it")
	}
	if m.Config.Digest.Validate() != nil || m.Config.Size > maxManifestSize || !isImage(m.Config.MediaType) {
		return driver.Invalidf("not a container image: its type is %q", cmp.Or(m.ArtifactType, m.Config.MediaType, "unknown"))
	}
	for _, l := range m.Layers {
		if l.Digest.Validate() != nil || l.Size < 0 {
			return driver.Invalidf("the image has a layer without a digest")
		}
	}
	return nil
}

func isImage(mediaType string) bool {
	return slices.Contains([]string{"", oci.MediaTypeImageConfig, "application/vnd.docker.container.image.v1+json", "application/octet-stream"}, mediaType)
}

// hostPlatform returns the platform of this node's containers, with the CPU variant on ARM.
func hostPlatform() oci.Platform { return linuxPlatform(platforms.DefaultSpec().Architecture) }

// linuxPlatform returns the Linux platform of an architecture. It has the host's CPU variant if the
// architecture is the host's, and otherwise the default variant.
func linuxPlatform(arch string) oci.Platform {
	p := oci.Platform{OS: "linux", Architecture: arch}
	if host := platforms.DefaultSpec(); arch == host.Architecture && host.Variant != "unknown" {
		p.Variant = host.Variant
	}
	return platforms.Normalize(p)
}

// choosePlatform selects the best image of an index that the host can run, as containerd does: the
// newest CPU variant, then 32-bit images, then images that name no platform.
func choosePlatform(all []oci.Descriptor, host oci.Platform) (oci.Descriptor, error) {
	runnable := platforms.Only(host)
	var best, unlabeled *oci.Descriptor
	var others []string
	for i := range all {
		switch one := &all[i]; {
		case isAttachment(*one):
		case one.Platform == nil:
			unlabeled = cmp.Or(unlabeled, one)
		case !runnable.Match(withDefaults(*one.Platform, host)):
			others = append(others, platforms.Format(*one.Platform))
		case best == nil || runnable.Less(withDefaults(*one.Platform, host), withDefaults(*best.Platform, host)):
			best = one
		}
	}
	switch {
	case best != nil:
		return *best, nil
	case unlabeled != nil:
		return *unlabeled, nil
	case len(others) == 0:
		return oci.Descriptor{}, driver.Invalidf("not a container image: its index lists only other artifacts")
	}
	return oci.Descriptor{}, driver.Invalidf("the image is not available for %s, only for %s: %s", platforms.Format(host), strings.Join(others, ", "), platformRemedy)
}

// isAttachment reports whether an index entry is not an image but, for example, an SBOM.
func isAttachment(entry oci.Descriptor) bool {
	return !isImage(entry.ArtifactType) || entry.Platform != nil && entry.Platform.OS == "unknown"
}

const platformRemedy = "build it for this architecture too, or exclude such nodes with a constraint on ${attr.cpu.arch}"

// withDefaults fills in the operating system and architecture that an image does not specify.
func withDefaults(p, host oci.Platform) oci.Platform {
	if p.Architecture == "" {
		p.Architecture, p.Variant = host.Architecture, host.Variant
	}
	p.OS = cmp.Or(p.OS, host.OS)
	return p
}

// checkPlatform returns an error if an image's configuration names a platform that the host cannot
// run natively.
func checkPlatform(image, host oci.Platform) error {
	if image = withDefaults(image, host); !platforms.Only(host).Match(image) {
		return fmt.Errorf("the image is for %s, but this node is %s", platforms.Format(image), platforms.Format(host))
	}
	return nil
}

// PlatformWarning returns a warning if the image is for another platform, and otherwise "". Docker
// starts such images too: they work under emulation, or if only their label is wrong.
func (i Image) PlatformWarning() string {
	if err := checkPlatform(i.platform, hostPlatform()); err != nil {
		return fmt.Sprintf("%v: if it does not start, %s", err, platformRemedy)
	}
	return ""
}
