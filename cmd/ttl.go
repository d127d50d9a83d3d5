package cmd

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
)

// ttlValue is the value of a flag that says how long something is valid: a duration as Go writes it, before which days and weeks may stand.
type ttlValue time.Duration

var longUnits = regexp.MustCompile(`^(\d+)([wd])`)

var errTTL = errors.New("expected a duration with a unit, such as 12h, 90d or 2w")

// Set reads "90d", "2w", "1d12h" or "15m".
func (t *ttlValue) Set(text string) error {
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
	*t = ttlValue(all)
	return nil
}

// String is the duration, "" for none.
func (t *ttlValue) String() string {
	if t == nil || *t == 0 {
		return ""
	}
	return time.Duration(*t).String()
}

func ttlFlag(name, usage string) cli.Flag {
	return &cli.GenericFlag{Name: name, Usage: usage, Value: new(ttlValue)}
}

// ttl is what a flag of ttlFlag says, 0 if it is not given.
func (c *cmdContext) ttl(name string) time.Duration {
	if t, ok := c.Generic(name).(*ttlValue); ok {
		return time.Duration(*t)
	}
	return 0
}
