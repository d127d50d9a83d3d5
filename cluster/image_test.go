package cluster

import (
	"slices"
	"strings"
	"testing"
)

func TestPushedImageValidation(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0a", 32)
	whole := func() PushedImage {
		return PushedImage{Name: "docker.io/library/app:1", ID: digest, Architecture: "amd64", Parts: []ImagePart{{digest, 100}, {digest, 1 << 20}}}
	}
	for _, c := range []struct {
		change func(*PushedImage)
		want   string // part of the error; "" for none
	}{
		{func(*PushedImage) {}, ""},
		{func(i *PushedImage) { i.Name = "registry.lan:5000/team/app:v1.2_x" }, ""},
		{func(i *PushedImage) { i.Name = "app:1" }, "fully qualified image name"},
		{func(i *PushedImage) { i.Name = "docker.io/library/App:1" }, "lowercase letters"},
		{func(i *PushedImage) { i.Name = "docker.io/library/app@" + digest }, "lowercase letters"},
		{func(i *PushedImage) { i.Name = "docker.io/a b:1" }, "lowercase letters"},
		{func(i *PushedImage) { i.Name = "docker.io/app:" + strings.Repeat("1", 129) }, "lowercase letters"},
		{func(i *PushedImage) { i.ID = "sha256:x" }, "first part"},
		{func(i *PushedImage) { i.Parts = nil }, "first part"},
		{func(i *PushedImage) { i.Parts[1].Digest = strings.ToUpper(digest) }, "invalid part"},
		{func(i *PushedImage) { i.Parts[1].Size = -1 }, "invalid part"},
		{func(i *PushedImage) { i.Parts[0].Size = 5 << 20 }, "its configuration of"},
		{func(i *PushedImage) { i.Parts = append(i.Parts, make([]ImagePart, 200)...) }, "201 layers exceed the limit of 127"},
		{func(i *PushedImage) { i.Parts = append(i.Parts, ImagePart{digest, MaxImageSize}) }, "exceeds the limit of 64 GB"},
		{func(i *PushedImage) { i.Architecture = "" }, "architecture"},
	} {
		i := whole()
		c.change(&i)
		if err := i.Check(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", i, err, c.want)
		}
	}
	i := whole()
	if i.Repository() != "docker.io/library/app" || i.Size() != 100+1<<20 {
		t.Errorf("got %s, %d; want docker.io/library/app and 1 MiB + 100", i.Repository(), i.Size())
	}
}

// Similar images are suggested for an unknown name.
func TestImageSuggestions(t *testing.T) {
	var pushed []*PushedImage
	for i, name := range []string{"docker.io/library/app:1", "docker.io/library/app:2", "registry.lan:5000/team/web:1", "docker.io/library/postgres:custom", "docker.io/team/shop:1"} {
		pushed = append(pushed, &PushedImage{Name: name, PushTime: int64(i)})
	}
	for name, want := range map[string]string{
		"docker.io/library/app:3":      "app:2 app:1",
		"docker.io/library/app@sha256": "app:2 app:1",
		"docker.io/library/appp:1":     "app:2 app:1",
		"docker.io/team/app:1":         "app:2 app:1",
		"docker.io/library/web:1":      "registry.lan:5000/team/web:1",
		"registry.lan:5000/team/web":   "registry.lan:5000/team/web:1",
		"docker.io/library/posgres:16": "postgres:custom",
		"docker.io/team/shop:latest":   "team/shop:1",
		"docker.io/library/redis:7":    "",
		"":                             "",
	} {
		if got := strings.Join(ImagesLike(name, slices.Values(pushed)), " "); got != want {
			t.Errorf("%q may be %q, want %q", name, got, want)
		}
	}
	for range 20 {
		pushed = append(pushed, pushed[0])
	}
	if got := ImagesLike("docker.io/library/app:3", slices.Values(pushed)); len(got) != maxImageSuggestions {
		t.Errorf("got %d suggestions, want %d", len(got), maxImageSuggestions)
	}
}

func TestImageUsedByJob(t *testing.T) {
	image := &PushedImage{Namespace: "default", Name: "docker.io/library/app:latest"}
	for text, want := range map[string]bool{
		"app": true, "app:latest": true, "library/app": true, "docker.io/library/app": true, "docker://app": true,
		"app:1": false, "shop/app": false, "localhost/app": false, "registry:5000/library/app": false, "${meta.image}": false, "": false,
	} {
		job := &Job{Namespace: "default", TaskGroups: []TaskGroup{{Tasks: []Task{{}, {Config: map[string]any{"image": text}}}}}}
		if image.UsedBy(job) != want {
			t.Errorf("%q: UsedBy = %v, want %v", text, !want, want)
		}
		files := &Job{Namespace: "default", TaskGroups: []TaskGroup{{Tasks: []Task{{Artifacts: []Artifact{{GetterSource: "image://" + text}}}}}}}
		if image.UsedBy(files) != want || image.RunBy(files) {
			t.Errorf("artifact %q: UsedBy = %v, RunBy = %v; want %v, false", text, image.UsedBy(files), image.RunBy(files), want)
		}
		job.Stop = true
		if image.UsedBy(job) {
			t.Errorf("%q: a stopped job uses it", text)
		}
	}
}
