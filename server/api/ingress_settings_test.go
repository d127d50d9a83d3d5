package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestIngressChangeKeepsOtherSettings(t *testing.T) {
	old := IngressSettings{Enabled: true, Domain: "a.test", Email: "a@example.org", TCP: map[string]int{"pg": 5432, "mqtt": 1883}}
	got := old.With(IngressChange{Domain: new("*.Home.LAN."), Email: new(""), TCP: map[string]int{"mqtt": 0, "git": 2222}})
	want := IngressSettings{Enabled: true, Domain: "home.lan", TCP: map[string]int{"pg": 5432, "git": 2222}}
	if fmt.Sprint(got) != fmt.Sprint(want) || old.TCP["mqtt"] != 1883 {
		t.Errorf("got %v from %v, want %v from unmodified settings", got, old, want)
	}
	if got.Digest() == old.Digest() || old.With(IngressChange{}).Digest() != old.Digest() {
		t.Error("the digest does not follow the settings")
	}
}

func TestIngressSettingsValidation(t *testing.T) {
	for text, want := range map[string]string{
		`{"Domain": "lan", "Email": "a@example.org", "VirtualIP": "fd00::5/64", "TCP": {"pg-1": 5432}}`: "",
		`{"Domain": "https://a.test"}`:     "without a scheme",
		"{\"Domain\": \"a`) || Host(`b\"}": "domain",
		`{"Domain": "a..test"}`:            "domain",
		`{"Domain": "192.0.2.1"}`:          "domain",
		`{"Email": "Ann <a@example.org>"}`: "email address",
		`{"VirtualIP": "192.168.1.10"}`:    "prefix length",
		`{"VirtualIP": "127.0.0.2/8"}`:     "virtual IP",
		`{"HTTPPort": 443}`:                "the ports must differ",
		`{"HTTPSPort": -1}`:                "1 to 65535",
		`{"TCP": {"pg": 80}}`:              "the ports must differ",
		`{"TCP": {"rpc": 4647}}`:           "which agents use",
		`{"TCP": {"websecure": 8443}}`:     "routes use for HTTP",
		`{"TCP": {"a,b": 1}}`:              "invalid name",
		`{"TCP": {"5432": 1}}`:             "invalid name",
		`{"TCP": {"": 1}}`:                 "invalid name",
	} {
		var s IngressSettings
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Fatal(err)
		}
		if err := s.Validate(); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
