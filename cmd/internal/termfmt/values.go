package termfmt

import (
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
)

// ID is an ID as lists show it, or the whole of it.
func ID(id cluster.ID, full bool) string {
	if full {
		return id.String()
	}
	return id.Short()
}

// Duration is a duration in its two largest units.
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
	if text == "" {
		return "0s"
	}
	return text
}

// Megabytes is an amount of memory or disk.
func Megabytes(n int) string {
	if n >= 10*1024 {
		return fmt.Sprintf("%.1f GiB", float64(n)/1024)
	}
	return fmt.Sprintf("%d MiB", n)
}

// Bytes is a size for people.
func Bytes(n int64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	value, unit := float64(n), 0
	for ; value >= 1024 && unit < len(units)-1; unit++ {
		value /= 1024
	}
	if unit == 0 {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", value, units[unit])
}

// Rate is an amount of bytes in a second.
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

func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
