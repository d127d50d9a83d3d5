// This file and clock_hook_amd64.s are added to the product's main package by a build overlay. They
// shift the wall clock of the process by the seconds in an extended attribute of its binary.

package main

import _ "unsafe" // for go:linkname

// clockGettime is the address at which the runtime calls clock_gettime(2), for time.Now and timers.
//
//go:linkname clockGettime runtime.vdsoClockgettimeSym
var clockGettime uintptr

// The assembly code uses these.
var (
	realClockGettime uintptr
	clockOffset      int64 // the last value that could be read, for a process that has lost /proc
	clockFile        = [16]byte([]byte("/proc/self/exe\x00\x00"))
	clockAttribute   = [16]byte([]byte("user.soak.clock\x00"))
)

func shiftedClockGettime()
func shiftedClockAddress() uintptr

func init() {
	if clockGettime == 0 {
		panic("shift the clock: the kernel provides no vDSO")
	}
	realClockGettime = clockGettime
	clockGettime = shiftedClockAddress()
}
