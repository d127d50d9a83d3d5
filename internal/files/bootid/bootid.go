// Package bootid identifies the host's current boot. State that is not synced, or that names
// processes, is valid only within the boot that wrote it.
package bootid

import (
	"os"
	"strings"
)

// Path is the file in which Linux has the ID.
const Path = "/proc/sys/kernel/random/boot_id"

// Current returns the ID, or "" if the host has none.
func Current() string {
	id, _ := os.ReadFile(Path)
	return strings.TrimSpace(string(id))
}
