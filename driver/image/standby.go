// This file has what both container runtimes need for standby images: the copies of a service's image
// that let it start on another node without the registry.

package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
)

// Standby provides the images that nodes keep for jobs. A copy is not stored under the image's name,
// so only its job finds it. Implementations must be safe for concurrent use.
type Standby interface {
	// Keeps reports whether an image must not be garbage collected. It does not block.
	Keeps(id string) bool
	// Obtain returns the ID of the job's copy of an image, or "" and the result of p.Pull.
	Obtain(ctx context.Context, p TaskPull) (id string, err error)
}

// TaskPull is a pull that a starting task needs.
type TaskPull struct {
	Task     driver.Task
	Ref      reference.Named
	Forced   bool   // only the registry may supply the image
	Cached   bool   // the runtime has an image of that name to fall back on
	Reserved string // the ID of the image that the task was prepared with, or ""
	Pull     func(context.Context) error
	Notice   func(string) // may be nil
}

// Run pulls the image and returns "", or returns the ID of a standby image. from may be nil.
func (p TaskPull) Run(ctx context.Context, from Standby) (id string, err error) {
	if from == nil || p.Forced {
		err = p.Pull(ctx)
	} else {
		id, err = from.Obtain(ctx, p)
	}
	if missing, ok := errors.AsType[missingDigestError](err); ok {
		err = cause.Image(driver.Invalidf("pull image %q: the registry does not have this digest for this platform, and no node can supply it: %s: %w",
			reference.FamiliarString(p.Ref), repinAdvice(p.Task), missing))
	}
	return id, err
}

// missingDigestError is a registry's response that it lacks an image that was requested by digest.
type missingDigestError struct{ error }

func (e missingDigestError) Unwrap() error { return e.error }

// repinAdvice names the command that replaces the digest in a task's image.
func repinAdvice(t driver.Task) string {
	project, flag := t.JobMeta[cluster.MetaComposeProject], ""
	if project == "" {
		return "change the digest in the job file, and run `cluster job run`"
	}
	if t.Namespace != cluster.DefaultNamespace {
		flag = " -namespace=" + cluster.ShellWord(t.Namespace)
	}
	direct := "run `cluster compose up --pull always`"
	if t.JobMeta[cluster.MetaKubeObject] != "" {
		direct, project = "set imagePullPolicy: Always and run `cluster kube apply`", strings.TrimPrefix(project, "kube.")
	}
	return fmt.Sprintf("to use the tag's current image, %s, or for a project from Git `cluster project sync -pull%s %s`",
		direct, flag, cluster.ShellWord(project))
}

// TaskImage is the image that a task has started with.
type TaskImage struct {
	Ref reference.Named // nil if the task cannot use a standby image
	ID  string          // in the runtime; "" if that no longer has it
	// Pulled is false for an image that was built, loaded or pushed, and for a standby image.
	Pulled   bool
	Digest   digest.Digest // in its registry; "" if unknown
	Metadata *Shared       // nil if unknown
	Public   bool          // it was pulled without credentials
	// Access returns the registry settings with the task's credentials.
	Access func(context.Context) (Access, error)
}

// Verify returns the image's metadata if the task may pull the image. Having started with it is no
// proof of that, because all jobs share a node's cached images.
func (t TaskImage) Verify(ctx context.Context) (*Shared, error) {
	known := t.Metadata
	if pinned, ok := t.Ref.(reference.Digested); ok {
		if t.Digest = pinned.Digest(); known.digest() != t.Digest {
			known = nil
		}
	}
	if known != nil && t.Public {
		return known, nil
	}
	access, err := t.Access(ctx)
	if err != nil {
		return nil, err
	}
	found, err := access.resolve(ctx, withDigest(t.Ref, cmp.Or(t.Digest, known.digest())), known)
	if _, deleted := errors.AsType[missingDigestError](err); deleted && known != nil {
		if tagged, ok := t.Ref.(reference.Tagged); ok { // access is granted by repository, so the tag proves it too
			ref, _ := reference.WithTag(reference.TrimNamed(t.Ref), tagged.Tag()) // the tag is valid
			found, err = access.resolve(ctx, ref, nil)
		}
	}
	if err != nil {
		return nil, err
	}
	defer found.Close()
	if known == nil && !found.Is(t.ID) {
		return nil, fmt.Errorf("the registry has another image as %q than the task runs", reference.FamiliarString(t.Ref))
	}
	return cmp.Or(known, &found.Shared), nil
}

// withDigest returns the image with that digest in the repository of ref, or ref if the digest is "".
func withDigest(ref reference.Named, d digest.Digest) reference.Named {
	if pinned, err := reference.WithDigest(reference.TrimNamed(ref), d); err == nil {
		return pinned
	}
	return ref
}

// resolve resolves a name at its registry. cached may be nil.
func (a Access) resolve(ctx context.Context, ref reference.Named, cached *Shared) (*RemoteImage, error) {
	found, err := a.Registries.resolve(ctx, ref, a.Credentials, func(context.Context) *Shared { return cached })
	if err != nil {
		return nil, explainPull(ref, statusOf(err), err)
	}
	return found, nil
}

// Open resolves a name at its registry. Unless like is nil, a tag stands for the version that like
// belongs to, which may be for another platform. The caller must close the result.
func (a Access) Open(ctx context.Context, ref reference.Named, like *Shared) (*RemoteImage, error) {
	if _, pinned := ref.(reference.Digested); !pinned {
		ref = withDigest(ref, like.digest())
	}
	return a.resolve(ctx, ref, like)
}

// Responds reports whether the image's registry, or a mirror, is available before ctx is done. A
// refusal counts as a response.
func (a Access) Responds(ctx context.Context, ref reference.Named) bool {
	endpoints, err := a.Registries.endpoints(ctx, ref, a.Credentials)
	if err != nil {
		return false
	}
	defer (&RemoteImage{endpoints: endpoints}).Close()
	for i, e := range endpoints {
		limited, cancel := splitDeadline(ctx, len(endpoints)-i)
		err := e.connect(limited)
		if cancel(); err == nil || !isUnavailable(err) {
			return true
		}
	}
	return false
}

// FromPeer returns an image whose compressed layers come from open.
func FromPeer(metadata Shared, open func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error)) *RemoteImage {
	return &RemoteImage{Shared: metadata, peerLayers: PeerImages{Open: open}}
}

// EstimatedSize returns roughly how many bytes the image takes when it is unpacked.
func (s *Shared) EstimatedSize() (size int64) {
	const compressionRatio = 3
	m, _ := s.manifestFor(s.digest())
	for _, layer := range m.Layers {
		n := min(max(layer.Size, 0), cluster.MaxImageSize)
		if !strings.HasSuffix(layer.MediaType, ".tar") {
			n *= compressionRatio
		}
		size += n
	}
	return size
}
