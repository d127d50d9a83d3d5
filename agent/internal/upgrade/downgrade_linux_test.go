package upgrade

import "testing"

func TestDowngradeIsRefusedOnlyIfStateIsUnreadable(t *testing.T) {
	for _, c := range []struct {
		from, to       string
		typed, refused bool
	}{
		{"0.4.0", "0.3.0-dev+be6f8a6", true, true},
		{"0.4.0", "42872b1", true, true},
		{"0.4.0", "0.3.0", false, false},
		{"0.5.0", "0.4.0-dev+756763e", true, false},
		{"0.4.0", "0.10.0", true, false},
		{"0.1.0", "0.2.0", true, false}, // a custom binary
	} {
		u := New(Config{Version: c.from, UsesTypedState: func() bool { return c.typed }})
		if err := u.checkDowngrade(c.to); (err != nil) != c.refused {
			t.Errorf("%s to %s with typed state %t: error = %v, want refused = %t", c.from, c.to, c.typed, err, c.refused)
		}
	}
}
