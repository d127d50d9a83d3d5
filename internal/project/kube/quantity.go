// This file reads quantities, such as 500m and 1.5Gi.

package kube

import (
	"math"
	"strconv"
	"strings"
	"time"
)

var quantitySuffixes = map[string]float64{
	"": 1, "n": 1e-9, "u": 1e-6, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15,
	"Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40, "Pi": 1 << 50,
}

func parseQuantity(text string) (value float64, ok bool) {
	number := strings.TrimRight(text, "numkKMGTPi")
	factor, known := quantitySuffixes[text[len(number):]]
	value, err := strconv.ParseFloat(number, 64)
	value = math.Round(value*factor*1e6) / 1e6 // so that 1100m equals 1.1
	return value, known && err == nil && value >= 0 && value <= 1<<50
}

// quantity returns 0 for a missing field.
func (f field) quantity() float64 {
	if f.str() == "" {
		return 0
	}
	value, ok := parseQuantity(f.str())
	if !ok {
		f.fail("expected a quantity such as 2, 500m or 128Mi")
		return 0
	}
	return value
}

// megabytes returns a quantity of bytes in MiB, rounded up.
func (f field) megabytes() int { return int(math.Ceil(f.quantity() / (1 << 20))) }

func (f field) seconds(fallback int) time.Duration {
	return time.Duration(f.int(fallback)) * time.Second
}
