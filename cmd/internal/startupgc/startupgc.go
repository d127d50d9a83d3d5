// Package startupgc postpones the first garbage collection of the process that imports it.
//
// The binary's packages allocate about 6 MB while they are initialized, and Go's first collections are
// due at 4 MB. They would take a quarter of a short command's CPU time.
//
// Go initializes packages in the order of their paths, after their imports. This one must come before
// the large ones, so it imports as little as possible.
package startupgc

import (
	"os"
	"runtime"
	"runtime/debug"
)

// startupPercent raises the heap size of the first collection to 12 MB.
const startupPercent = 300

func init() {
	if os.Getenv("GOGC") == "" {
		postpone()
	}
}

// postpone sets startupPercent until the end of the next collection.
func postpone() {
	runtime.AddCleanup(new(*byte), restore, debug.SetGCPercent(startupPercent))
}

// restore sets the percentage, unless the process has chosen its own in the meantime.
func restore(percent int) {
	if chosen := debug.SetGCPercent(percent); chosen != startupPercent {
		debug.SetGCPercent(chosen)
	}
}
