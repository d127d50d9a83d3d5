// This file reads the host's AppArmor state, and loads the built-in profiles into its kernel.

package apparmor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

const (
	profileList   = "/sys/kernel/security/apparmor/profiles"
	parserTimeout = time.Minute
)

// Enabled reports whether the host uses AppArmor. A host without the parser has no profiles.
func Enabled() bool {
	state, _ := os.ReadFile("/sys/module/apparmor/parameters/enabled") // missing without AppArmor
	return bytes.HasPrefix(state, []byte("Y")) && parserPath() != ""
}

func parserPath() string {
	for _, name := range []string{"apparmor_parser", "/sbin/apparmor_parser"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// IsLoaded reports whether the kernel has the profile.
func IsLoaded(name string) bool {
	list, _ := os.ReadFile(profileList) // lines of "NAME (MODE)"
	return strings.Contains("\n"+string(list), "\n"+name+" (")
}

// AttributePath returns the file of an attribute, such as "current", in a process's /proc directory.
func AttributePath(procDir, name string) string {
	if _, err := os.Stat(procDir + "/attr/apparmor"); err != nil { // Linux before 5.8
		return procDir + "/attr/" + name
	}
	return procDir + "/attr/apparmor/" + name
}

// IsUnconfined reports whether the process is known to have no profile.
func IsUnconfined(procDir string) bool {
	label, _ := os.ReadFile(AttributePath(procDir, "current"))
	return strings.TrimSpace(string(label)) == "unconfined"
}

// Loader loads built-in profiles on demand. The zero value is ready, and safe for concurrent use.
type Loader struct {
	mu      sync.Mutex
	results map[string]error // of the latest attempt, by profile
}

// Ensure returns name once that built-in profile is loaded. It returns "" if the host does not use
// AppArmor or refuses the profile, as some LXC guests do; containers then run without one. The first
// call replaces the profile of an earlier version.
func (l *Loader) Ensure(name string, log *slog.Logger) string {
	if !Enabled() {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	previous, tried := l.results[name]
	if tried && previous == nil && IsLoaded(name) {
		return name
	}
	if l.results == nil {
		l.results = map[string]error{}
	}
	err := load(name)
	l.results[name] = err
	if err == nil {
		return name
	}
	if previous == nil {
		log.Warn("cannot load the AppArmor profile "+name+"; containers run without it", "err", err)
	}
	return ""
}

func load(name string) error {
	if !IsUnconfined("/proc/self") {
		return errors.New("the agent has a profile itself, which containers inherit")
	}
	ctx, cancel := context.WithTimeout(context.Background(), parserTimeout)
	defer cancel()
	_, noABI := os.Stat("/etc/apparmor.d/abi/3.0")
	parser := exec.CommandContext(ctx, parserPath(), "--replace", "--skip-cache")
	parser.Stdin = strings.NewReader(source(name, noABI == nil))
	if output, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("run apparmor_parser: %w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}
