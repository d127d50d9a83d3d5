package cluster

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Variable is a set of secrets or settings that users store in the cluster under a path.
type Variable struct {
	Namespace   string            `hcl:"namespace"`
	Path        string            `hcl:"path"`
	CreateIndex uint64            `hcl:"create_index"`
	ModifyIndex uint64            `hcl:"modify_index"`
	CreateTime  int64             `hcl:"create_time"`             // unix nanoseconds
	ModifyTime  int64             `hcl:"modify_time"`             // unix nanoseconds
	Lock        *VariableLock     `json:",omitempty"`             // nil if it is not locked
	Items       map[string]string `hcl:"items" json:",omitempty"` // nil in lists and other metadata-only responses
}

// VariableLock is a lock on a variable. Until it is released or its TTL expires, no other client
// can change or lock the variable.
type VariableLock struct {
	ID        string // the holder's secret; "" in responses to others
	TTL       string `json:",omitempty"` // such as "15s"
	LockDelay string `json:",omitempty"` // how long the variable cannot be locked after the lock expires
}

// VariablePath escapes a name from another store as a variable path. Paths consist of letters,
// digits, "-", "_", "~" and "/"; any other byte becomes "~" and two hexadecimal digits, so
// "app.d/config" is "app~2Ed/config". Distinct names have distinct paths, and VariableText is the
// inverse. Do not apply it to a path that is already escaped.
func VariablePath(text string) string {
	var path strings.Builder
	for i := range len(text) {
		c := text[i]
		switch {
		case c == '~' && escapedAt(text, i), !pathByte(c), i == 0 && reservedPath(text):
			fmt.Fprintf(&path, "~%02X", c)
		default:
			path.WriteByte(c)
		}
	}
	return path.String()
}

// VariableText is the inverse of VariablePath.
func VariableText(path string) string {
	if !strings.Contains(path, "~") {
		return path
	}
	var text strings.Builder
	for i := 0; i < len(path); i++ {
		if !escapedAt(path, i) {
			text.WriteByte(path[i])
			continue
		}
		c, _ := strconv.ParseUint(path[i+1:i+3], 16, 8)
		text.WriteByte(byte(c))
		i += 2
	}
	return text.String()
}

func pathByte(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("-_~/", c) >= 0
}

// escapedAt reports whether an escape sequence starts at i.
func escapedAt(path string, i int) bool {
	digit := func(c byte) bool { return '0' <= c && c <= '9' || 'A' <= c && c <= 'F' }
	return i+2 < len(path) && path[i] == '~' && digit(path[i+1]) && digit(path[i+2])
}

// reservedPath reports whether the path is in the part of nomad/ that users may not write.
func reservedPath(path string) bool {
	rest, below := strings.CutPrefix(path, "nomad/")
	first, _, _ := strings.Cut(rest, "/")
	return path == "nomad" || below && first != "jobs" && first != "job-templates"
}

// Limits and defaults for variables and locks.
const (
	MaxVariableSize  = 64 << 10 // total bytes of all keys and values
	MaxVariableItems = 4096

	DefaultLockTTL   = 15 * time.Second
	DefaultLockDelay = 15 * time.Second
	MinLockTTL       = 10 * time.Second
	MaxLockTTL       = 24 * time.Hour
)

// CheckVariablePath returns an error if the path is invalid or reserved.
func CheckVariablePath(path string) error {
	switch {
	case path == "":
		return Errorf(CodeInvalid, "variable path is required, such as nomad/jobs/JOB")
	case !IsName(path, "-_~/"):
		return Errorf(CodeInvalid, "invalid path %.200q: a variable path must be 1 to 128 letters, digits and the characters -_~/", path)
	case strings.Contains("/"+path+"/", "//"):
		return Errorf(CodeInvalid, "invalid path %q: path segments must not be empty", path)
	}
	if !reservedPath(path) {
		return nil
	}
	return Errorf(CodeInvalid, "invalid path %q: the only paths allowed under nomad/ are nomad/jobs, nomad/jobs/JOB, nomad/jobs/JOB/GROUP and nomad/jobs/JOB/GROUP/TASK, which tasks may read, "+
		"and nomad/job-templates/NAME; use another prefix", path)
}

// CheckItems returns an error for an empty key or for exceeding a limit. The error contains no
// values.
func (v *Variable) CheckItems() error {
	size := 0
	for key, value := range v.Items {
		if key == "" {
			return Errorf(CodeInvalid, "variable %q: an item has an empty key", v.Path)
		}
		size += len(key) + len(value)
	}
	if size > MaxVariableSize {
		return Errorf(CodeTooLarge, "variable %q: its items total %d bytes, which exceeds the limit of %d: store large files elsewhere, or split them across variables", v.Path, size, MaxVariableSize)
	}
	if len(v.Items) > MaxVariableItems {
		return Errorf(CodeTooLarge, "variable %q: %d items exceed the limit of %d", v.Path, len(v.Items), MaxVariableItems)
	}
	return nil
}

// Times parses the lock's TTL and lock delay, with their defaults.
func (l *VariableLock) Times() (ttl, delay time.Duration, err error) {
	ttl, delay = DefaultLockTTL, DefaultLockDelay
	for _, one := range []struct {
		what, text string
		to         *time.Duration
		least      time.Duration
	}{{"TTL", l.TTL, &ttl, MinLockTTL}, {"LockDelay", l.LockDelay, &delay, 0}} {
		if one.text == "" {
			continue
		}
		d, err := time.ParseDuration(one.text)
		if err != nil || d < one.least || d > MaxLockTTL {
			return 0, 0, Errorf(CodeInvalid, "lock variable: invalid %s %.40q: expected %s to %s, such as \"15s\"", one.what, one.text, one.least, MaxLockTTL)
		}
		*one.to = d
	}
	return ttl, delay, nil
}
