// Package bytesize parses and formats sizes in bytes. "1GB" is decimal in a volume specification,
// and binary in the agent's configuration and in task options, so there are two parsers.
//
// They check the number themselves: go-units accepts exponents, rounds large integers, and does not
// detect overflow.
package bytesize

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/docker/go-units"
)

var (
	sizePattern   = regexp.MustCompile(`^([0-9.]+) *(?:([kmgtp])(i?)|bi?|ii)?b?$`) // "bi", "ii" and "bb" mean bytes
	binaryPattern = regexp.MustCompile(`^([-+]?[0-9]+)[\s\pZ]*([kmgt]?)i?b?$`)
)

// Parse parses a size such as "1.5GB". A GB is 1000³ bytes, and a GiB is 1024³.
func Parse(text string) (n int64, ok bool) {
	parts := sizePattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if parts == nil {
		return 0, false
	}
	parseUnit := units.FromHumanSize
	if parts[3] == "i" {
		parseUnit = units.RAMInBytes
	}
	unit, _ := parseUnit("1" + parts[2]) // the pattern has only valid units
	count, err := strconv.ParseFloat(parts[1], 64)
	if err != nil || count*float64(unit) >= 1<<62 {
		return 0, false
	}
	return int64(count * float64(unit)), true
}

// ParseBinary parses a whole number with an optional unit, such as "64m". Both a GB and a GiB are
// 1024³ bytes.
func ParseBinary(text string) (n int64, ok bool) {
	parts := binaryPattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if parts == nil {
		return 0, false
	}
	unit, _ := units.RAMInBytes("1" + parts[2]) // the pattern has only valid units
	count, err := strconv.ParseInt(parts[1], 10, 64)
	if err != nil || count < 0 || count > math.MaxInt64/unit {
		return 0, false
	}
	return count * unit, true
}

// Units returns the names of the units in steps of 1024, starting with bytes.
func Units() []string { return []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"} }

// Format formats a size in the largest fitting unit, such as "512 B" or "1.5 MiB".
func Format[Bytes int | int64 | uint64](n Bytes) string {
	if n < units.KiB {
		return fmt.Sprintf("%d B", n)
	}
	return units.CustomSize("%.1f %s", float64(n), units.KiB, Units())
}
