// This file defines what a node can allow the containers of one namespace, beyond its configuration.

package containerpolicy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/cluster/cluster/internal/lists"
)

// Kind is the kind of a Permission. It is also the flag of `cluster node allow`.
type Kind string

// The kinds of permissions. The values are stored.
const (
	Privileged   Kind = "privileged" // what allow_privileged allows a container's options
	Capability   Kind = "cap"
	Path         Kind = "path" // a bind mount of a host path, or of anything below it
	ReadOnlyPath Kind = "read-only-path"
	Macvlan      Kind = "macvlan" // an address on the LAN of a host's interface
)

// Setting returns the setting in an agent's configuration that takes precedence over the kind.
func (k Kind) Setting() string {
	switch k {
	case Privileged, Macvlan:
		return "allow_privileged"
	case Capability:
		return "allow_caps"
	}
	return "volumes"
}

// Permission is one thing that a node refuses by default.
type Permission struct {
	Kind  Kind
	Value string `json:",omitempty"` // the result of CapName, a clean absolute path, or an interface
	// Target is a path with its symbolic links resolved, at the time that it was allowed. The node sets it.
	Target string `json:",omitempty"`
}

// maxValue limits the Value of a permission, in bytes.
const maxValue = 1024

// ParsePermission is the inverse of Permission.String.
func ParsePermission(text string) (Permission, error) {
	kind, value, _ := strings.Cut(text, "=")
	isName := CapName(value) == "all" || slices.Contains(AllCaps(), strings.ToUpper(CapName(value)))
	switch p := (Permission{Kind: Kind(kind)}); {
	case len(value) > maxValue || strings.ContainsFunc(value, unicode.IsControl) || strings.Contains(value, "${"):
		return p, fmt.Errorf("%.100q is too long, or has a control character or a reference", value)
	case p.Kind == Privileged && value == "":
		return p, nil
	case p.Kind == Capability && isName:
		return Permission{Kind: p.Kind, Value: CapName(value)}, nil
	case p.Kind == Capability:
		return p, fmt.Errorf("%.100q is not a capability: use a name such as net_admin", value)
	case p.Kind == Macvlan && IsInterfaceName(value):
		return Permission{Kind: p.Kind, Value: value}, nil
	case p.Kind == Macvlan:
		return p, fmt.Errorf("%.100q is not the name of an interface, such as eth0", value)
	case p.IsPath() && path.IsAbs(value):
		return Permission{Kind: p.Kind, Value: path.Clean(value)}, nil
	case p.IsPath():
		return p, fmt.Errorf("%.100q is not an absolute path", value)
	}
	return Permission{}, fmt.Errorf("unknown permission %.100q: expected privileged, cap=NAME, path=PATH, read-only-path=PATH or macvlan=INTERFACE", text)
}

// IsInterfaceName reports whether a network interface can have the name.
func IsInterfaceName(name string) bool {
	const maxLength = 15
	return name != "" && len(name) <= maxLength && !strings.ContainsFunc(name, func(c rune) bool {
		return c > unicode.MaxASCII || !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune("._-", c)
	})
}

// String returns "KIND=VALUE", or only the kind if it has no value.
func (p Permission) String() string {
	if p.Value == "" {
		return string(p.Kind)
	}
	return string(p.Kind) + "=" + p.Value
}

// IsPath reports whether the permission is for bind mounts.
func (p Permission) IsPath() bool { return p.Kind == Path || p.Kind == ReadOnlyPath }

// BindPermission returns what a bind mount needs. modes are those of "source:target:modes".
func BindPermission(source string, modes []string) Permission {
	if onlyReads(slices.DeleteFunc(slices.Clone(modes), func(mode string) bool { return mode == "slave" || mode == "rslave" })) {
		return Permission{Kind: ReadOnlyPath, Value: path.Clean(source)}
	}
	return Permission{Kind: Path, Value: path.Clean(source)}
}

func (p Permission) covers(need Permission) bool {
	if p.IsPath() {
		return (need.Kind == p.Kind || need.Kind == ReadOnlyPath) && strings.HasPrefix(need.Value+"/", strings.TrimSuffix(p.Value, "/")+"/")
	}
	return p.Kind == need.Kind && (p.Value == need.Value || p.Kind == Capability && p.Value == "all")
}

// Allowance is a sorted set of permissions. Its methods do not modify it.
type Allowance []Permission

// DecodeAllowance is the inverse of Allowance.Encode. Invalid text allows nothing.
func DecodeAllowance(text string) (a Allowance) {
	if text == "" || json.Unmarshal([]byte(text), &a) != nil {
		return nil
	}
	return a
}

// Encode returns the JSON of the allowance, or "" if it is empty.
func (a Allowance) Encode() string {
	if len(a) == 0 {
		return ""
	}
	text, _ := json.Marshal(a) // strings cannot fail
	return string(text)
}

// Covers reports whether the allowance includes the need. It compares paths as they are written.
func (a Allowance) Covers(need Permission) bool {
	return slices.ContainsFunc(a, func(p Permission) bool { return p.covers(need) })
}

// CoversTarget is like Covers for a path whose symbolic links are resolved.
func (a Allowance) CoversTarget(need Permission) bool {
	return slices.ContainsFunc(a, func(p Permission) bool {
		return p.IsPath() && p.Target != "" && Permission{Kind: p.Kind, Value: p.Target}.covers(need)
	})
}

// With adds permissions. One that it already has keeps its Target, so that allowing a path again does
// not follow a link that a container has put there.
func (a Allowance) With(more ...Permission) Allowance {
	all := slices.Concat(a, more)
	lists.SortStable(all, func(p, q Permission) int { return cmp.Or(cmp.Compare(p.Kind, q.Kind), cmp.Compare(p.Value, q.Value)) })
	return slices.CompactFunc(all, func(p, q Permission) bool { return p.String() == q.String() })
}

// Without removes permissions.
func (a Allowance) Without(less ...Permission) Allowance {
	return slices.DeleteFunc(slices.Clone(a), func(p Permission) bool {
		return slices.ContainsFunc(less, func(q Permission) bool { return p.String() == q.String() })
	})
}

// Minimal leaves out the permissions that others cover.
func (a Allowance) Minimal() Allowance {
	return slices.DeleteFunc(slices.Clone(a), func(p Permission) bool { return a.Without(p).Covers(p) })
}

// Flags returns the arguments of `cluster node allow` for the allowance. quote quotes a shell word.
func (a Allowance) Flags(quote func(string) string) string {
	var words []string
	for _, p := range a {
		if words = append(words, "-"+string(p.Kind)); p.Value != "" {
			words = append(words, quote(p.Value))
		}
	}
	return strings.Join(words, " ")
}
