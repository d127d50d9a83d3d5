package bytesize

import (
	"math"
	"testing"
)

func TestParsersDifferInUnitsAndFractions(t *testing.T) {
	const invalid = -1
	result := func(n int64, ok bool) int64 {
		if !ok {
			return invalid
		}
		return n
	}
	for text, want := range map[string]struct{ decimal, binary int64 }{
		"7":                   {7, 7},
		"1GB":                 {1e9, 1 << 30},
		" 2 mib ":             {2 << 20, 2 << 20},
		"1.5k":                {1500, invalid},
		"9223372036854775807": {invalid, math.MaxInt64},
		"9000000T":            {invalid, invalid},
		"1e3":                 {invalid, invalid},
		"-2":                  {invalid, invalid},
		"":                    {invalid, invalid},
	} {
		if got := result(Parse(text)); got != want.decimal {
			t.Errorf("Parse(%q) = %d, want %d", text, got, want.decimal)
		}
		if got := result(ParseBinary(text)); got != want.binary {
			t.Errorf("ParseBinary(%q) = %d, want %d", text, got, want.binary)
		}
	}
}

func TestFormatUsesLargestFittingUnit(t *testing.T) {
	for n, want := range map[int64]string{1023: "1023 B", 1024: "1.0 KiB", 1 << 30: "1.0 GiB", 1 << 60: "1024.0 PiB"} {
		if got := Format(n); got != want {
			t.Errorf("Format(%d) = %q, want %q", n, got, want)
		}
	}
}
