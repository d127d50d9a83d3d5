package sshsetup

import (
	"strings"
	"testing"
)

var destinations = map[string]string{ // the host, or "" if invalid
	"host": "host", "root@host.example.com": "host.example.com", "me@corp.example@10.0.0.1": "10.0.0.1", `CORP\me@host`: "host",
	"root@2001:db8::1": "2001:db8::1", "ssh://root@[2001:db8::1]:22": "2001:db8::1", "ssh://alias": "alias", "ssh://pi@host:2222": "host",
	"": "", "-oProxyCommand=x": "", "root@-host": "", "-l@host": "", "ssh://-host": "", "root@host:22": "", "root@": "",
	"a b": "", "a;b": "", "$(x)@host": "", "host\n": "", "ssh://host/path": "",
}

func TestParseDestination(t *testing.T) {
	for text, want := range destinations {
		if d, err := ParseDestination(text); d.host != want || (err == nil) != (want != "") {
			t.Errorf("%q: host %q, %v; want %q", text, d.host, err, want)
		}
	}
}

func FuzzParseDestination(f *testing.F) {
	for text := range destinations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, err := ParseDestination(text); err == nil && (text[0] == '-' || d.host[0] == '-' || strings.ContainsAny(text, " \t\n'\"`$;|&<>()")) {
			t.Errorf("%q was accepted", text)
		}
	})
}

func TestJobFilesAreNotDestinations(t *testing.T) {
	for text, want := range map[string]bool{
		"root@host": true, "ssh://host": true, "pi@pi.local": true,
		"": false, "host": false, "web@2.nomad.hcl": false, "web@2.nomad": false, "./web@2": false, `jobs@work\web`: false,
	} {
		if got := LooksLikeDestination(text); got != want {
			t.Errorf("%q: %t, want %t", text, got, want)
		}
	}
}

func TestDirectHost(t *testing.T) {
	for settings, want := range map[string]string{
		"user me\r\nhostname a.example\r\n": "a.example", "hostname a\nproxyjump b\n": "", "proxycommand nc %h %p\nhostname a\n": "",
	} {
		if got := directHost(settings); got != want {
			t.Errorf("%q: %q, want %q", settings, got, want)
		}
	}
}
