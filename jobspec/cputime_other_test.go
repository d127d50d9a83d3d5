//go:build !unix

package jobspec_test

import (
	"testing"
	"time"
)

var processStart = time.Now()

func cpuTime(*testing.T) time.Duration { return time.Since(processStart) }
