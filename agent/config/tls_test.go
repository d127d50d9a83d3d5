package config

import (
	"slices"
	"testing"
)

func TestHTTPListenAddresses(t *testing.T) {
	for text, want := range map[string]struct {
		at     []string
		remote bool
		https  bool
	}{
		``:                                     {[]string{"127.0.0.1:4646"}, false, false},
		`bind_addr = "192.0.2.7"`:              {[]string{"127.0.0.1:4646"}, false, false},
		`bind_addr = "127.0.0.2"`:              {[]string{"127.0.0.2:4646"}, false, false},
		`addresses { http = "127.0.0.1 ::1" }`: {[]string{"127.0.0.1:4646", "[::1]:4646"}, false, false},
		`addresses { http = "0.0.0.0" }`:       {[]string{"0.0.0.0:4646"}, true, true},
		`addresses { http = "::" }`:            {[]string{"[::]:4646"}, true, true},
		`addresses { http = "127.0.0.1 0.0.0.0 192.0.2.7" }`: {[]string{"0.0.0.0:4646"}, true, true},
		`addresses { http = "192.0.2.7" }`:                   {[]string{"192.0.2.7:4646", "127.0.0.1:4646"}, true, true},
		`addresses { http = "::1 192.0.2.7" }`:               {[]string{"192.0.2.7:4646", "[::1]:4646"}, true, true},
		`tls { http = true }`:                                {[]string{"127.0.0.1:4646"}, false, true},
	} {
		c, _, err := loadTexts(t, text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := c.HTTPAddresses(); !slices.Equal(got, want.at) || c.Remote() != want.remote || c.HTTPS() != want.https {
			t.Errorf("%s: %v, remote %t, HTTPS %t; want %+v", text, got, c.Remote(), c.HTTPS(), want)
		}
	}
}
