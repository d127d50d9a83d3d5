package acl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func parseClaims(t testing.TB, text string) Claims {
	t.Helper()
	claims := Claims{}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&claims); err != nil {
		t.Fatal(err)
	}
	return claims
}

// TestClaimTimesAndLeeways runs at Unix time 1000.
func TestClaimTimesAndLeeways(t *testing.T) {
	none := cluster.Lifetime(-1)
	for _, c := range []struct {
		claims string
		config cluster.ACLAuthMethodConfig
		want   string // "" if it is valid
	}{
		{`{"exp": 1001}`, cluster.ACLAuthMethodConfig{}, ""},
		{`{"exp": 941}`, cluster.ACLAuthMethodConfig{}, ""},
		{`{"exp": 940}`, cluster.ACLAuthMethodConfig{}, "it expired at 1970-01-01T00:15:40Z"},
		{`{"exp": 1000}`, cluster.ACLAuthMethodConfig{ClockSkewLeeway: none}, "it expired"},
		{`{"exp": 901}`, cluster.ACLAuthMethodConfig{ClockSkewLeeway: cluster.Lifetime(100 * time.Second)}, ""},
		{`{"exp": 2000, "nbf": 1060}`, cluster.ACLAuthMethodConfig{}, ""},
		{`{"exp": 2000, "nbf": 1061}`, cluster.ACLAuthMethodConfig{}, "it is not valid before 1970-01-01T00:17:41Z"},
		{`{"exp": 2000, "iat": 1061}`, cluster.ACLAuthMethodConfig{}, "it is not valid before"},
		{`{"exp": 2000}`, cluster.ACLAuthMethodConfig{}, "it is not valid before"},
		{`{"exp": 2000}`, cluster.ACLAuthMethodConfig{NotBeforeLeeway: cluster.Lifetime(time.Hour)}, ""},
		{`{"iat": 900}`, cluster.ACLAuthMethodConfig{}, ""},
		{`{"iat": 700}`, cluster.ACLAuthMethodConfig{}, "it expired"},
		{`{"iat": 700}`, cluster.ACLAuthMethodConfig{ExpirationLeeway: cluster.Lifetime(time.Hour)}, ""},
		{`{}`, cluster.ACLAuthMethodConfig{}, "it has no expiration time"},
		{`{"exp": "1001"}`, cluster.ACLAuthMethodConfig{}, "its exp is not a valid time"},
		{`{"exp": 1e300}`, cluster.ACLAuthMethodConfig{}, "its exp is not a valid time"},
	} {
		err := CheckClaims(&cluster.ACLAuthMethod{Type: cluster.ACLMethodJWT, Config: &c.config}, parseClaims(t, c.claims), time.Unix(1000, 0))
		if (c.want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %+v: %v, want %q", c.claims, c.config, err, c.want)
		}
	}
}

const sampleClaims = `{"sub": "ada", "admin": true, "number": 12345678901234567, "groups": ["staff", 7], "group": "staff",
	"resource_access": {"cluster": {"roles": ["admin"]}}, "https://ci/claim": "slashes"}`

// TestSelectors evaluates selectors against one identity.
func TestSelectors(t *testing.T) {
	identity, err := Identify(&cluster.ACLAuthMethodConfig{
		ClaimMappings:     map[string]string{"sub": "user", "admin": "admin", "number": "number", "https://ci/claim": "url", "missing": "missing"},
		ListClaimMappings: map[string]string{"groups": "groups", "group": "one", "/resource_access/cluster/roles": "roles", "/sub/roles": "none"},
	}, parseClaims(t, sampleClaims))
	if err != nil {
		t.Fatal(err)
	}
	for selector, want := range map[string]bool{
		"":                                  true,
		`value.user == "ada"`:               true,
		`value.user != "ada"`:               false,
		`value.admin == "true"`:             true,
		`value.number == 12345678901234567`: true,
		`value.url == "slashes"`:            true,
		`value.missing == "x"`:              false,
		`"staff" in list.groups`:            true,
		`"7" in list.groups`:                true,
		`"staff" in list.one`:               true,
		`"admin" in list.roles`:             true,
		`"admin" in list.none`:              false,
		`value.user matches "^a" and not ("guests" in list.groups)`: true,
	} {
		if is, err := identity.selects(selector); is != want || err != nil {
			t.Errorf("%s: %v, %v; want %v", selector, is, err, want)
		}
	}
}

// TestBindingRules covers combined rules, management rules and interpolated names.
func TestBindingRules(t *testing.T) {
	store, index := state.New(), uint64(10)
	apply := func(swaps []state.MetaSwap, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		text, err := state.Encode(&state.SwapMeta{At: 1, Swaps: swaps})
		if err != nil {
			t.Fatal(err)
		}
		index++
		if results, err := store.Apply(index, text); err != nil || results[0].Err != nil {
			t.Fatal(results, err)
		}
	}
	one := func(swap state.MetaSwap, err error) ([]state.MetaSwap, error) { return []state.MetaSwap{swap}, err }
	apply(one(PutPolicy(store.Snapshot(), &cluster.ACLPolicy{Name: "team-red"})))
	apply(PutRole(store.Snapshot(), &cluster.ACLRole{ID: "1", Name: "staff"}))
	rule := func(r cluster.ACLBindingRule) {
		r.AuthMethod = "m"
		apply(one(PutRule(store.Snapshot(), &r)))
	}
	rule(cluster.ACLBindingRule{ID: "a", BindType: "policy", BindName: "team-${value.team}"})
	rule(cluster.ACLBindingRule{ID: "b", BindType: "role", BindName: "staff", Selector: `value.team != "guests"`})
	rule(cluster.ACLBindingRule{ID: "c", BindType: "management", Selector: `value.team == "root"`})
	m := &cluster.ACLAuthMethod{Name: "m", Type: "JWT", MaxTokenTTL: 7}
	for team, want := range map[string]string{
		"red":    `client JWT-m [team-red] [{1 staff}]`,
		"blue":   `client JWT-m [] [{1 staff}]`,
		"root":   `management JWT-m [] []`,
		"guests": `no role or policy bindings matched: rule a: policy "team-guests" not found`,
	} {
		got, err := Bind(store.Snapshot(), m, Identity{Values: map[string]string{"team": team}})
		text := fmt.Sprint(got.Type, " ", got.Name, " ", got.Policies, " ", got.Roles)
		if err != nil {
			text = err.Error()
		}
		if text != want {
			t.Errorf("%s: %s, want %s", team, text, want)
		}
	}
}

// FuzzClaimsAndSelectors checks that no claims or selector cause a panic.
func FuzzClaimsAndSelectors(f *testing.F) {
	f.Add([]byte(sampleClaims), `value.user == "ada"`, "team-${value.user}", "/resource_access/cluster/roles")
	f.Add([]byte(`{"aud": [1], "exp": 1e9}`), `"a" in list.list`, "${value.", "/~1~0/")
	f.Fuzz(func(t *testing.T, text []byte, selector, format, claim string) {
		claims, decoder := Claims{}, json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		if decoder.Decode(&claims) != nil {
			return
		}
		config := &cluster.ACLAuthMethodConfig{ClaimMappings: map[string]string{"sub": "user", claim: "claim"}, ListClaimMappings: map[string]string{claim: "list"}}
		_ = CheckClaims(&cluster.ACLAuthMethod{Config: config}, claims, time.Unix(1000, 0))
		identity, err := Identify(config, claims)
		if err != nil {
			return
		}
		rule := &cluster.ACLBindingRule{Selector: selector, BindType: cluster.ACLBindPolicy, BindName: format}
		if CheckRule(rule) != nil {
			return
		}
		if _, err := interpolate(format, identity, nil); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			t.Errorf("the rule was accepted, but its bind name %q is invalid: %v", format, err)
		}
		_, _ = identity.selects(selector)
	})
}
