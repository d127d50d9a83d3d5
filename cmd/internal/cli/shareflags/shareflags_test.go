package shareflags

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestCredentialsFileKeepsThePasswordVerbatim(t *testing.T) {
	for text, want := range map[string]api.ShareCredentials{
		"username=ann\npassword=a=b, \"c\" #d \n":                  {Username: "ann", Password: `a=b, "c" #d `},
		"# NAS\r\n  user=ann \r\npass=x\r\n\r\nworkgroup=HOME\r\n": {Username: `HOME\ann`, Password: "x"},
		"domain=HOME\nusername=WORK/ann":                           {Username: "WORK/ann"},
	} {
		if got, err := parseCredentials(text); err != nil || got != want {
			t.Errorf("parseCredentials(%q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func TestCredentialsFileErrorsQuoteNothing(t *testing.T) {
	for _, text := range []string{"username=ann\nhunter2", "username=ann\nhunter2=x", "password=hunter2", ""} {
		if _, err := parseCredentials(text); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("parseCredentials(%q) = %v, want an error without the password", text, err)
		}
	}
}
