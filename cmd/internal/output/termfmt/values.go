// This file formats IDs, durations, sizes and counts.

package termfmt

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// ID returns the short form of an ID, or the full one if full is set.
func ID(id cluster.ID, full bool) string {
	if full {
		return id.String()
	}
	return id.Short()
}

// Duration formats a duration in its two largest units.
func Duration(d time.Duration) string {
	units := []struct {
		name string
		size time.Duration
	}{{"y", 365 * 24 * time.Hour}, {"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}
	text, left := "", 2
	for _, u := range units {
		if n := d / u.size; left > 0 && (n > 0 || text != "") {
			left--
			if n > 0 {
				text += fmt.Sprintf("%d%s", n, u.name)
			}
			d -= n * u.size
		}
	}
	return cmp.Or(text, "0s")
}

// Megabytes formats an amount of memory or disk space given in MiB.
func Megabytes(n int) string {
	if n >= 10*1024 {
		return fmt.Sprintf("%.1f GiB", float64(n)/1024)
	}
	return fmt.Sprintf("%d MiB", n)
}

// Bytes formats a size with a binary unit, such as "1.5 MiB".
func Bytes(n int64) string { return bytesize.Format(n) }

// Rate formats bytes per second. It returns "-" for nil.
func Rate(bytes *float64) string {
	if bytes == nil {
		return "-"
	}
	n := *bytes
	for _, unit := range []string{"B/s", "kB/s", "MB/s"} {
		if n < 1000 {
			return fmt.Sprintf("%.3g %s", n, unit)
		}
		n /= 1000
	}
	return fmt.Sprintf("%.3g GB/s", n)
}

// Plural formats a count with a noun whose plural ends in s, such as "2 jobs".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
