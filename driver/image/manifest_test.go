package image

import (
	"strings"
	"testing"

	"github.com/containerd/platforms"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// platformOf parses OS/ARCH[/VARIANT] without normalizing it.
func platformOf(text string) oci.Platform {
	part := append(strings.Split(text, "/"), "")
	return oci.Platform{OS: part[0], Architecture: part[1], Variant: part[2]}
}

func TestChoosePlatform(t *testing.T) {
	for _, c := range []struct{ index, host, want string }{
		{"linux/amd64 linux/arm64", "linux/arm64", "linux/arm64"},
		{"linux/arm/v5 linux/arm/v7 linux/arm/v6", "linux/arm", "linux/arm/v7"},
		{"linux/arm/v5 linux/arm/v7 linux/arm/v6", "linux/arm/v6", "linux/arm/v6"},
		{"linux/amd64/v3 linux/amd64", "linux/amd64", "linux/amd64"},
		{"linux/arm64/v8 unknown/unknown", "linux/arm64", "linux/arm64/v8"},
		{"linux/arm/v7 linux/aarch64", "linux/arm64", "linux/aarch64"},
		{"linux/386 linux/arm64", "linux/amd64", "linux/386"},
		{"linux/386 linux/amd64", "linux/amd64", "linux/amd64"},
		{"sbom linux/amd64", "linux/amd64", "linux/amd64"},
		{"unlabeled linux/amd64", "linux/amd64", "linux/amd64"},
		{"sbom linux/arm64 unlabeled", "linux/amd64", "unlabeled"},
		{"sbom", "linux/amd64", "not a container image: its index lists only other artifacts"},
		{"linux/arm/v7", "linux/arm/v6", "the image is not available for linux/arm/v6, only for linux/arm/v7"},
		{"linux/amd64 windows/amd64", "linux/riscv64", "the image is not available for linux/riscv64, only for linux/amd64, windows/amd64"},
	} {
		var all []oci.Descriptor
		for name := range strings.FieldsSeq(c.index) {
			entry := oci.Descriptor{Annotations: map[string]string{"name": name}}
			if name == "sbom" {
				entry.ArtifactType = "application/spdx+json"
			} else if name != "unlabeled" {
				entry.Platform = new(platformOf(name))
			}
			all = append(all, entry)
		}
		chosen, err := choosePlatform(all, platforms.Normalize(platformOf(c.host)))
		got := chosen.Annotations["name"]
		if err != nil {
			got = strings.TrimSuffix(err.Error(), ": "+platformRemedy)
		}
		if got != c.want {
			t.Errorf("%s from %s: got %s, want %s", c.host, c.index, got, c.want)
		}
	}
}

func TestPlatformWarningNamesArchitecture(t *testing.T) {
	for _, p := range []oci.Platform{{}, hostPlatform()} {
		if got := (Image{platform: p}).PlatformWarning(); got != "" {
			t.Errorf("%v: %s, want no warning", p, got)
		}
	}
	if got := (Image{platform: platformOf("linux/s390x")}).PlatformWarning(); !strings.HasPrefix(got, "the image is for linux/s390x, but this node is linux/") {
		t.Errorf("got %q, want a warning with both platforms", got)
	}
}
