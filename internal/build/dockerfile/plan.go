// Package dockerfile turns a Dockerfile into a build plan: the stages that the target needs, their
// steps with all variables expanded, and the resulting image configuration. BuildKit's packages
// parse the file. Planning reads no files and runs nothing, so it also serves as a check.
package dockerfile

import (
	"fmt"
	"io/fs"

	docker "github.com/moby/docker-image-spec/specs-go/v1"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// Options are the inputs of a plan.
type Options struct {
	Name       string // of the Dockerfile, for messages
	Dockerfile []byte
	Target     string            // "" means the last stage
	BuildArgs  map[string]string `json:",omitempty"`
	Labels     map[string]string `json:",omitempty"`
	// Contexts are the named build contexts. A value is an image name, or "" for a directory.
	Contexts map[string]string `json:",omitempty"`
	// Platform is both the target platform and the build platform.
	Platform oci.Platform
}

// Image is an image's configuration.
type Image = docker.DockerOCIImage

// Plan describes a build.
type Plan struct {
	Stages   []*Stage // each follows the stages that it uses; the last is the target
	Images   []string // the full names of the images that the stages use
	Pulls    []Source // the same images, once for each platform
	Warnings []string
}

// Stage is a build stage.
type Stage struct {
	Name  string // as in FROM … AS, or else "stage-N"
	Line  int
	From  string // the FROM instruction, expanded
	Base  Source // never a context
	Steps []Step
	// OtherPlatform is the stage's platform, such as linux/arm64, or "" if it is that of the build.
	OtherPlatform string
	// Image is the resulting configuration. Its layers and history are those of the base image.
	Image Image
}

// Source is a file system that a step reads. At most one of Stage, Image and Context is set; with
// none it is empty.
type Source struct {
	Stage    *Stage
	Image    string // a full image name
	Platform string // of Image; "" means that of the build
	Context  string // MainContext, or the name of a directory in Options.Contexts
}

// MainContext is the name of the build context in a [Source].
const MainContext = "."

// Step is one instruction. If Run, Copy and Mkdir are nil, it changes only the configuration.
type Step struct {
	Line  int
	Text  string // the instruction as written, on one line
	Run   *Run
	Copy  *Copy
	Mkdir *Mkdir
}

// ChangesFiles reports whether the step can add a layer.
func (s Step) ChangesFiles() bool { return s.Run != nil || s.Copy != nil || s.Mkdir != nil }

// Mkdir creates a working directory and its missing parents.
type Mkdir struct {
	Path  string
	Owner string // user[:group]; "" means root
}

// Run runs a command in a container. Its JSON form has everything that can affect the result,
// except the content of bind mounts.
type Run struct {
	Args, Env []string
	ProxyEnv  []string `json:"-"` // from build arguments that need no ARG
	Dir, User string
	Network   string // "", "none" or "host"
	Mounts    []Mount
}

// MountType is the type of a RUN mount.
type MountType string

// The mount types. MountScript is the file of a heredoc that starts with "#!".
const (
	MountBind   MountType = "bind"
	MountCache  MountType = "cache"
	MountSecret MountType = "secret"
	MountTmpfs  MountType = "tmpfs"
	MountScript MountType = "script"
)

// Mount is a mount of a RUN step.
type Mount struct {
	Type     MountType
	Target   string // absolute; "" for a secret that is only a variable
	ReadOnly bool
	From     Source `json:"-"` // the files of a bind mount, or the initial files of a cache
	Path     string // in From
	ID       string // of a cache or secret
	Sharing  string // of a cache: shared, private or locked
	Required bool   // a missing secret is an error
	Env      string // the variable that gets a secret
	Size     int64  // of a tmpfs, in bytes; 0 means the default
	Script   string
	Mode     fs.FileMode // of a cache or secret, like UID and GID
	UID, GID int
}

// Copy is a COPY or ADD. Its JSON form has everything that can affect the result, except the
// content of the sources.
type Copy struct {
	From    Source `json:"-"`
	Inputs  []Input
	Dest    string // absolute; it ends in "/" if it must be a directory
	Owner   string // user[:group]; "" keeps the owners
	Mode    string // see ParseMode; "" keeps the modes
	Exclude []string
	Parents bool
	// Link copies the files to an empty layer, so that the result does not depend on earlier steps.
	Link bool
}

// Input is one source of a [Copy]: a path pattern, a URL or a heredoc.
type Input struct {
	Path     string `json:",omitempty"` // in Copy.From
	URL      string `json:",omitempty"`
	Checksum string `json:",omitempty"` // of the URL's content
	Name     string `json:",omitempty"` // the file name of a URL or heredoc
	Content  string `json:",omitempty"` // of a heredoc
	Unpack   bool   `json:",omitempty"` // a tar archive is extracted
}

// Error is a problem with an instruction.
type Error struct {
	File string
	Line int // 0 if the problem is with the whole file
	Err  error
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s:%d: %v", e.File, e.Line, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }
