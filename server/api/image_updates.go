// This file implements the types of image updates.

package api

import "time"

// NodeImageCheck takes an ImageCheckRequest, and returns an ImageCheck. The node always asks the registry.
var NodeImageCheck = Route{Method: "PUT", Path: "/v1/client/image-check", Needs: ActAsServer, Kind: OnNode, Global: true}

// ImageUpdateMode is what a project does about newer images.
type ImageUpdateMode string

// The modes. "" does not look for updates.
const (
	ImagesNotify ImageUpdateMode = "notify"
	ImagesApply  ImageUpdateMode = "apply" // also deploys new digests of the same tag
)

// ImageUpdatePolicy configures a project's image updates. Zero values are defaults.
type ImageUpdatePolicy struct {
	Mode     ImageUpdateMode `json:",omitempty"`
	Interval time.Duration   `json:",omitempty"` // between checks; the default is 6 hours
	// Window limits when digests are applied, such as "02:00-05:00" or "Sat,Sun 22:00-04:00 Europe/Berlin".
	// The default time zone is UTC.
	Window string `json:",omitempty"`
	// MinAge is how long a digest must have been known before it is applied.
	MinAge time.Duration `json:",omitempty"`
	// Versions limits the reported tags by service, with constraints such as "~> 16.0" or "< 3".
	Versions map[string]string `json:",omitempty"`
}

// ImageUpdate is what a registry has for one image of a project.
type ImageUpdate struct {
	Image    string   // with its tag, as the files name it
	Services []string // sorted
	Digest   string   `json:",omitempty"` // the deployed one; "" if the jobs do not pin it
	// NewDigest is set if the tag now names another image for the platforms of the project's nodes. It was
	// first seen at Since.
	NewDigest string    `json:",omitempty"`
	Since     time.Time `json:",omitzero"`
	NewTag    string    `json:",omitempty"` // the newest version with the same form
	// Attempted means that NewDigest was already deployed once, and is not applied automatically again.
	Attempted bool `json:",omitempty"`
	// Error is set if the last check has failed. The other fields are then from an earlier one.
	Error string `json:",omitempty"`
}

// UncheckedImage is an image that can have an update which the last check could not find.
type UncheckedImage struct {
	Image    string
	Services []string // sorted
	Reason   string
	Failed   bool `json:",omitempty"` // the registry has not listed all tags
}

// ImageCheckRequest asks a node about an image, with the registry credentials of a namespace's tasks.
type ImageCheckRequest struct {
	Namespace string
	Image     string   // with a tag, and without a digest
	Deployed  []string `json:",omitempty"` // the digests to compare the tag with
	Platforms []string `json:",omitempty"` // such as linux/arm64; none means the node's
	ListTags  bool     `json:",omitempty"`
	// Credentials replace the node's. Nodes up to 0.4.0 ignore them.
	Credentials *RegistryCredentials `json:",omitempty"`
	// LoginRegistry is set if they are the namespace's login. The node sends them to no other registry.
	LoginRegistry string `json:",omitempty"`
}

// ImageCheck is what a registry has now.
type ImageCheck struct {
	Digest string `json:",omitempty"` // of the tag's index or manifest
	// Outdated has those of Deployed that differ from Digest on one of the platforms. It is empty if the
	// tag lacks one of them.
	Outdated []string `json:",omitempty"`
	Tags     []string `json:",omitempty"` // those that can be other versions of the tag
	// TagsError says why Tags is incomplete.
	TagsError string `json:",omitempty"`
	// Error is set instead if the registry did not respond, or has refused.
	Error      string        `json:",omitempty"`
	RetryAfter time.Duration `json:",omitempty"`
}
