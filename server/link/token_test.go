package link

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/pki"
)

func testToken() Token {
	t := Token{Role: pki.RoleServer, Expires: time.Unix(1_800_000_000, 0).UTC(), Addresses: []string{"10.0.0.1:4647", "[fd00::2]:4647"}}
	for i := range t.ID {
		t.ID[i] = byte(i)
	}
	for i := range t.Secret {
		t.Secret[i] = byte(0x80 + i)
	}
	for i := range t.Authority {
		t.Authority[i] = byte(3 * i)
	}
	return t
}

func sameToken(a, b Token) bool {
	return a.ID == b.ID && a.Secret == b.Secret && a.Role == b.Role && a.Authority == b.Authority && a.Expires.Equal(b.Expires) &&
		strings.Join(a.Addresses, " ") == strings.Join(b.Addresses, " ")
}

func TestJoinTokenRoundTrips(t *testing.T) {
	want := testToken()
	text := want.Text()
	for _, form := range []string{text, " " + text + "\n", strings.ToUpper(text), text[:50] + "\n  " + text[50:]} {
		if got, err := ParseToken(form); err != nil || !sameToken(got, want) {
			t.Errorf("got %q reads as %+v, %v; want the original token", form, got, err)
		}
	}
	if want.Role = pki.RoleClient; want.Text() == text {
		t.Error("the role is not in the token")
	}
	if got, err := ParseToken(want.Text()); err != nil || got.Role != pki.RoleClient {
		t.Errorf("a client's token reads as %+v, %v; want the client role", got, err)
	}
	if strings.Contains(want.String(), text[20:40]) || !strings.Contains(want.String(), "0001020304050607") {
		t.Errorf("String = %q, want the ID without the secret", want)
	}
}

func TestInvalidTokenErrorsGiveRemedy(t *testing.T) {
	text := testToken().Text()
	other := strings.NewReplacer("a", "b", "b", "a")
	for given, want := range map[string]string{
		"":                        "read join token: it is empty: create one with `cluster join-token server` (or client) on a server",
		text[:6]:                  "read join token: it is truncated: copy all of it",
		text[:len(tokenPrefix)]:   "read join token: it is truncated: copy all of it",
		text[:len(tokenPrefix)+1]: "read join token: it is truncated: copy all of it",
		text[:len(text)-1]:        "read join token: it is truncated: copy all of it",
		text[:len(text)/2]:        "read join token: it is truncated: copy all of it",
		text[:60] + other.Replace(text[60:90]) + text[90:]: "read join token: it contains a wrong or extra character: copy it again",
		text + "aaaa":                  "read join token: it contains a wrong or extra character: copy it again",
		text[:30] + "!" + text[31:]:    "read join token: it contains a wrong character: copy it again",
		"s3cr3t":                       "read join token: invalid format: it must start with clusterjoin1_ and is created with `cluster join-token server` (or client) on a server",
		"clusterjoin9_abc":             "read join token: it was created by a different version: use the same version as the servers",
		strings.Repeat("a", 5000):      "read join token: it is too long: copy it again",
		(Token{Role: "x"}).Text():      "read join token: it is corrupt: create a new one",
		(Token{Role: "client"}).Text(): "read join token: it is corrupt: create a new one",
		(Token{Role: "client", Addresses: []string{"nowhere"}}).Text(): "read join token: it is corrupt: create a new one",
	} {
		if _, err := ParseToken(given); err == nil || err.Error() != want {
			t.Errorf("%.30q: %v\nwant %s", given, err, want)
		}
	}
	for n := range text {
		if _, err := ParseToken(text[:n]); err == nil || !strings.Contains(err.Error(), "truncated") && n > 0 {
			t.Errorf("cut to %d characters: %v, want a truncation error", n, err)
		}
	}
}

func FuzzToken(f *testing.F) {
	text := testToken().Text()
	f.Add(text)
	f.Add(text[:len(text)-3])
	f.Add((Token{Role: "client", Addresses: []string{"nowhere"}}).Text())
	f.Add("clusterjoin1_aaaaaaaa")
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		again, err := ParseToken(token.Text())
		if err != nil || !sameToken(again, token) {
			t.Errorf("got %q reads as %+v, then as %+v, %v; want the same token", text, token, again, err)
		}
	})
}

func TestClockSkewWarning(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for off, want := range map[time.Duration]string{
		0:                            "",
		59 * time.Second:             "",
		-59 * time.Second:            "",
		2 * time.Minute:              "this host's clock is 2m0s behind the servers'",
		-26 * time.Hour:              "this host's clock is 1 day and 2 hours ahead of the servers'",
		(2*365 + 3) * 24 * time.Hour: "this host's clock is 2 years and 3 days behind the servers'",
	} {
		got := ClockSkewWarning(now.Add(off), now.Add(-time.Second), now.Add(time.Second))
		if got, _, _ := strings.Cut(got, ":"); got != want {
			t.Errorf("off by %s: %q, want %q", off, got, want)
		}
	}
}
