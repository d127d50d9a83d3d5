package cli

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// TTLValue is a flag value for a lifetime: a Go duration, optionally preceded by days and weeks.
type TTLValue time.Duration

var longUnits = regexp.MustCompile(`^(\d+)([wd])`)

var errTTL = errors.New("expected a duration with a unit, such as 12h, 90d or 2w")

// Set parses values such as "90d", "2w", "1d12h" and "15m".
func (t *TTLValue) Set(text string) error {
	rest, all := strings.TrimSpace(text), time.Duration(0)
	for rest != "" {
		found := longUnits.FindStringSubmatch(rest)
		if found == nil {
			break
		}
		size := 24 * time.Hour
		if found[2] == "w" {
			size *= 7
		}
		n, err := strconv.ParseInt(found[1], 10, 64)
		if err != nil || n > int64((math.MaxInt64-all)/size) {
			return errors.New("the duration is too long")
		}
		rest, all = rest[len(found[0]):], all+time.Duration(n)*size
	}
	if rest != "" || text == "" {
		d, err := time.ParseDuration(rest)
		if err != nil || d < 0 || all > math.MaxInt64-d {
			return errTTL
		}
		all += d
	}
	*t = TTLValue(all)
	return nil
}

// String returns the duration, or "" for zero.
func (t *TTLValue) String() string {
	if t == nil || *t == 0 {
		return ""
	}
	return time.Duration(*t).String()
}

// TTLFlag returns a flag whose value is a [TTLValue].
func TTLFlag(name, usage string) Flag {
	return &GenericFlag{Name: name, Usage: usage, Value: new(TTLValue)}
}

// TTL returns the value of a TTLFlag, or 0 if it is not set.
func (c *Context) TTL(name string) time.Duration {
	if t, ok := c.Generic(name).(*TTLValue); ok {
		return time.Duration(*t)
	}
	return 0
}
