package cluster

import (
	"cmp"
	"iter"
	"path"
	"slices"
	"strings"
)

// PushedImage is a container image that a user pushed to the cluster for the jobs of a namespace,
// so that no registry is needed. Some nodes store it, and the others download it from them.
type PushedImage struct {
	Namespace    string
	Name         string      // fully qualified, as in docker.io/library/app:1
	ID           string      // the digest of its configuration, as in Docker
	Architecture string      // such as amd64
	Parts        []ImagePart // the configuration, whose digest is ID, then the layers, lowest first
	Holders      []ImageHolder
	PushTime     int64 // unix nanoseconds
}

// ImagePart is a blob of an image. The digest and size of a layer are those of its uncompressed
// content.
type ImagePart struct {
	Digest string
	Size   int64 // in bytes
}

// ImageHolder is a node that stores an image, or has been chosen to.
type ImageHolder struct {
	NodeID ID
	Whole  bool // it has all parts
}

const (
	// ImageCopies is the number of nodes that store an image, if the cluster has that many.
	ImageCopies = 2
	// MaxImages limits the number of pushed images.
	MaxImages = 2000
	// MaxImageParts limits the parts of one image.
	MaxImageParts = 128
	// MaxImageSize limits the uncompressed size of one image, in bytes.
	MaxImageSize = 64 << 30
	// MaxImageConfig limits the size of an image's configuration, in bytes.
	MaxImageConfig = 4 << 20
	// AttributeImages marks nodes that can store pushed images.
	AttributeImages = "images.kept"
	// AttributeStandbyImages is "true" if a node keeps and sends copies of services' registry images,
	// and "false" if that is turned off. Older nodes lack it.
	AttributeStandbyImages = "images.standby"
)

// Size returns the uncompressed size of the image, in bytes.
func (i *PushedImage) Size() (all int64) {
	for _, p := range i.Parts {
		all += p.Size
	}
	return all
}

// Repository returns the name without its tag.
func (i *PushedImage) Repository() string { return i.Name[:max(0, strings.LastIndex(i.Name, ":"))] }

// ShortName returns the familiar form of the name, such as app:1.
func (i *PushedImage) ShortName() string { return shortImage(i.Name) }

func shortImage(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}

// maxImageSuggestions limits the result of ImagesLike.
const maxImageSuggestions = 5

// ImagesLike suggests pushed images for a fully qualified name that was not found. It returns short
// names: first other tags of the same repository, newest first, then similarly named repositories.
func ImagesLike(name string, pushed iter.Seq[*PushedImage]) []string {
	repository := func(name string) string {
		name, _, _ = strings.Cut(name, "@")
		if colon := strings.LastIndex(name, ":"); colon > strings.LastIndex(name, "/") {
			name = name[:colon]
		}
		return shortImage(name)
	}
	type candidate struct {
		*PushedImage
		far int
	}
	var all []candidate
	meant := repository(name)
	for i := range pushed {
		switch own := repository(i.Name); {
		case own == meant:
			all = append(all, candidate{i, 0})
		case path.Base(own) == path.Base(meant) || Nearest(meant, []string{own}) != "":
			all = append(all, candidate{i, 1})
		}
	}
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.far, b.far), cmp.Compare(b.PushTime, a.PushTime), strings.Compare(a.Name, b.Name))
	})
	var names []string
	for _, one := range all[:min(len(all), maxImageSuggestions)] {
		names = append(names, one.ShortName())
	}
	return names
}

// UsedBy reports whether the job is not stopped and one of its tasks runs the image or has it as an
// artifact.
func (i *PushedImage) UsedBy(j *Job) bool {
	return i.RunBy(j) || i.anyTask(j, func(t *Task) bool {
		return slices.ContainsFunc(t.Artifacts, func(a Artifact) bool {
			name, ok := a.ImageName()
			return ok && i.matchesName(name)
		})
	})
}

// RunBy reports whether the job is not stopped and one of its tasks runs the image.
func (i *PushedImage) RunBy(j *Job) bool {
	return i.anyTask(j, func(t *Task) bool {
		text, _ := t.Config["image"].(string)
		return text != "" && i.matchesName(text)
	})
}

// ImageName returns the name in a source of the form image://NAME, which refers to a pushed image.
func (a *Artifact) ImageName() (name string, ok bool) {
	return strings.CutPrefix(strings.TrimSpace(a.GetterSource), "image://")
}

// anyTask reports whether a task matches, if the job is in the image's namespace and not stopped.
func (i *PushedImage) anyTask(j *Job, match func(*Task) bool) bool {
	if j.Stop || j.Namespace != i.Namespace {
		return false
	}
	for g := range j.TaskGroups {
		for t := range j.TaskGroups[g].Tasks {
			if match(&j.TaskGroups[g].Tasks[t]) {
				return true
			}
		}
	}
	return false
}

// matchesName reports whether an image name in a job file refers to this image.
func (i *PushedImage) matchesName(text string) bool { return QualifyImageName(text) == i.Name }

// QualifyImageName adds the default registry and tag to an image name that lacks them.
func QualifyImageName(text string) string {
	complete := strings.TrimPrefix(text, "docker://")
	if first, _, path := strings.Cut(complete, "/"); !path || !strings.ContainsAny(first, ".:") && first != "localhost" {
		if !path {
			complete = "library/" + complete
		}
		complete = "docker.io/" + complete
	}
	if !strings.Contains(complete[strings.LastIndex(complete, "/")+1:], ":") {
		complete += ":latest"
	}
	return complete
}

// Check validates the image before a push.
func (i *PushedImage) Check() error {
	if err := CheckImageName(i.Name); err != nil {
		return err
	}
	refuse := func(code Code, text string, values ...any) error {
		return Errorf(code, "push image %q: "+text, append([]any{i.Name}, values...)...)
	}
	switch {
	case len(i.Parts) == 0 || i.Parts[0].Digest != i.ID:
		return refuse(CodeInvalid, "the first part must be the image configuration, %.80q", i.ID)
	case len(i.Parts) > MaxImageParts:
		return refuse(CodeTooLarge, "%d layers exceed the limit of %d: build the image with fewer steps that change files", len(i.Parts)-1, MaxImageParts-1)
	case i.Parts[0].Size > MaxImageConfig:
		return refuse(CodeTooLarge, "its configuration of %d bytes exceeds the limit of %d", i.Parts[0].Size, MaxImageConfig)
	case !IsName(i.Architecture, "_-"):
		return refuse(CodeInvalid, "invalid architecture %.40q", i.Architecture)
	}
	var all int64
	for _, p := range i.Parts {
		if !IsImageDigest(p.Digest) || p.Size < 1 || p.Size > MaxImageSize {
			return refuse(CodeInvalid, "invalid part %.80q of %d bytes", p.Digest, p.Size)
		}
		if all += p.Size; all > MaxImageSize {
			return refuse(CodeTooLarge, "size exceeds the limit of %d GB: keep large data in a volume", MaxImageSize>>30)
		}
	}
	return nil
}

// IsImageDigest reports whether text is "sha256:" followed by 64 hexadecimal digits.
func IsImageDigest(text string) bool {
	hex, ok := strings.CutPrefix(text, "sha256:")
	return ok && len(hex) == 64 && strings.Trim(hex, "0123456789abcdef") == ""
}

// CheckImageName returns an error unless name is a fully qualified image name, with registry and
// tag.
func CheckImageName(name string) error {
	registry, rest, ok := strings.Cut(name, "/")
	colon := strings.LastIndex(rest, ":")
	if !ok || colon < 0 || len(name) > 400 {
		return Errorf(CodeInvalid, "push image: %.400q is not a fully qualified image name, such as docker.io/library/app:1", name)
	}
	path, tag := rest[:colon], rest[colon+1:]
	small := func(text, besides string) bool {
		return text != "" && text == strings.ToLower(text) && isAlphanumeric(text, besides)
	}
	if !small(strings.ReplaceAll(registry, "[", ""), ".-:]") || !small(path, "._-/") || tag == "" || len(tag) > 128 || !isAlphanumeric(tag, "._-") {
		return Errorf(CodeInvalid, "push image: %.400q is not a valid image name: use lowercase letters, digits, dots and dashes, and a tag after a colon", name)
	}
	return nil
}
