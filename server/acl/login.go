// This file implements claim validation, claim mappings and binding rules.

package acl

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-bexpr"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/state"
)

// Identity is a user's claims, under the names that the auth method maps them to.
type Identity struct {
	Values map[string]string
	Lists  map[string][]string
}

// Claims are a provider's claims as decoded JSON. Numbers are json.Number.
type Claims map[string]any

// The default leeways.
const (
	defaultSkew     = time.Minute
	defaultValidity = 150 * time.Second // of a token without an expiry or a start time
)

// CheckClaims checks a token's issuer, audience and validity period. The caller must have verified
// its signature.
func CheckClaims(m *cluster.ACLAuthMethod, claims Claims, now time.Time) error {
	c := m.Config
	issuers, audiences := c.BoundIssuer, c.BoundAudiences
	if len(issuers) == 0 && c.OIDCDiscoveryURL != "" {
		issuers = []string{c.OIDCDiscoveryURL}
	}
	if len(audiences) == 0 && m.Type == cluster.ACLMethodOIDC {
		audiences = []string{c.OIDCClientID}
	}
	issuer, _ := claims["iss"].(string)
	if len(issuers) > 0 && !slices.Contains(issuers, issuer) {
		return cluster.Errorf(cluster.CodeForbidden, "its issuer is %.200q, but the auth method accepts only %q", issuer, issuers)
	}
	has, err := claimList(claims["aud"])
	if err != nil {
		return cluster.Errorf(cluster.CodeForbidden, "its audience is not a string: %w", err)
	}
	if len(audiences) > 0 && !slices.ContainsFunc(has, func(one string) bool { return slices.Contains(audiences, one) }) {
		return cluster.Errorf(cluster.CodeForbidden, "its audience is %.200q, but the auth method accepts only %q", has, audiences)
	}
	if party, ok := claims["azp"].(string); ok && m.Type == cluster.ACLMethodOIDC && party != c.OIDCClientID {
		return cluster.Errorf(cluster.CodeForbidden, "it was issued to %.200q, not to %q", party, c.OIDCClientID)
	}
	return checkTimes(c, claims, now)
}

// checkTimes rejects a token that has expired or is not valid yet.
func checkTimes(c *cluster.ACLAuthMethodConfig, claims Claims, now time.Time) error {
	var times [3]time.Time
	for i, name := range []string{"iat", "nbf", "exp"} {
		at, err := claims.time(name)
		if err != nil {
			return err
		}
		times[i] = at
	}
	issued, notBefore, expiry := times[0], times[1], times[2]
	if issued.IsZero() && notBefore.IsZero() && expiry.IsZero() {
		return cluster.Errorf(cluster.CodeForbidden, "it has no expiration time (exp)")
	}
	if expiry.IsZero() {
		expiry = latest(issued, notBefore).Add(leeway(c.ExpirationLeeway, defaultValidity))
	}
	if notBefore.IsZero() && issued.IsZero() {
		notBefore = expiry.Add(-leeway(c.NotBeforeLeeway, defaultValidity))
	}
	skew := leeway(c.ClockSkewLeeway, defaultSkew)
	if begin := latest(issued, notBefore); now.Add(skew).Before(begin) {
		return cluster.Errorf(cluster.CodeForbidden, "it is not valid before %s, and the servers' time is %s: check the clocks of the servers and the provider", formatTime(begin), formatTime(now))
	}
	if !now.Add(-skew).Before(expiry) {
		return cluster.Errorf(cluster.CodeForbidden, "it expired at %s, and the servers' time is %s", formatTime(expiry), formatTime(now))
	}
	return nil
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// leeway returns the setting, or fallback if it is 0. A negative setting means no leeway.
func leeway(setting cluster.Lifetime, fallback time.Duration) time.Duration {
	if setting == 0 {
		return fallback
	}
	return max(0, time.Duration(setting))
}

// time returns a claim in Unix seconds as a time, or the zero time if it is missing.
func (claims Claims) time(name string) (time.Time, error) {
	value, ok := claims[name]
	if !ok || value == nil {
		return time.Time{}, nil
	}
	number, ok := value.(json.Number)
	seconds, err := number.Float64()
	if !ok || err != nil || seconds < 0 || seconds > 1<<40 {
		return time.Time{}, cluster.Errorf(cluster.CodeForbidden, "its %s is not a valid time: %.40v", name, value)
	}
	if seconds == 0 {
		return time.Time{}, nil
	}
	return time.Unix(int64(seconds), 0), nil
}

// Identify applies the auth method's claim mappings. Missing claims are skipped.
func Identify(c *cluster.ACLAuthMethodConfig, claims Claims) (Identity, error) {
	identity := Identity{Values: map[string]string{}, Lists: map[string][]string{}}
	for _, from := range slices.Sorted(maps.Keys(c.ClaimMappings)) {
		value := claims.lookup(from)
		if value == nil {
			continue
		}
		text, err := claimString(value)
		if err != nil {
			return identity, cluster.Errorf(cluster.CodeForbidden, "its claim %q has the wrong type for ClaimMappings: %w", from, err)
		}
		identity.Values[c.ClaimMappings[from]] = text
	}
	for _, from := range slices.Sorted(maps.Keys(c.ListClaimMappings)) {
		value := claims.lookup(from)
		if value == nil {
			continue
		}
		list, err := claimList(value)
		if err != nil {
			return identity, cluster.Errorf(cluster.CodeForbidden, "its claim %q has the wrong type for ListClaimMappings: %w", from, err)
		}
		identity.Lists[c.ListClaimMappings[from]] = list
	}
	return identity, nil
}

// lookup returns a claim by name, or by a JSON pointer such as "/resource_access/cluster/roles". It
// returns nil for a missing claim.
func (claims Claims) lookup(name string) any {
	if value, ok := claims[name]; ok || !strings.HasPrefix(name, "/") {
		return value
	}
	var value any = map[string]any(claims)
	for part := range strings.SplitSeq(name[1:], "/") {
		object, ok := value.(map[string]any)
		if !ok {
			return nil
		}
		value = object[strings.NewReplacer("~1", "/", "~0", "~").Replace(part)]
	}
	return value
}

func claimString(value any) (string, error) {
	switch value := value.(type) {
	case string:
		return value, nil
	case json.Number, bool:
		return fmt.Sprint(value), nil
	}
	return "", errors.New("expected a string, a number or a boolean")
}

// claimList returns a claim as a list. A single value becomes a list of one.
func claimList(value any) ([]string, error) {
	several, ok := value.([]any)
	if value != nil && !ok {
		several = []any{value}
	}
	list := []string{}
	for _, one := range several {
		text, err := claimString(one)
		if err != nil {
			return nil, err
		}
		list = append(list, text)
	}
	return list, nil
}

// maxSelector limits a selector in bytes, and maxSelectorSteps the work of parsing it.
const (
	maxSelector      = 4 << 10
	maxSelectorSteps = 50_000
)

// selects reports whether the selector matches the identity.
func (identity Identity) selects(selector string) (is bool, err error) {
	if strings.TrimSpace(selector) == "" {
		return true, nil
	}
	if len(selector) > maxSelector {
		return false, fmt.Errorf("%d bytes exceed the limit of %d", len(selector), maxSelector)
	}
	defer func() {
		if panicValue := recover(); panicValue != nil { // the library panics on some mismatched types
			is, err = false, fmt.Errorf("%v", panicValue)
		}
	}()
	evaluator, err := bexpr.CreateEvaluator(selector, bexpr.WithMaxExpressions(maxSelectorSteps))
	if err != nil {
		return false, err
	}
	return evaluator.Evaluate(map[string]any{"value": identity.Values, "list": identity.Lists})
}

var (
	placeholder = regexp.MustCompile(`\$\{[^}]*\}?`)
	valueName   = regexp.MustCompile(`^\$\{\s*value\.([^\s}]+)\s*\}$`)
)

// interpolate replaces ${value.NAME}, and the names in extra, in format.
func interpolate(format string, identity Identity, extra map[string]string) (string, error) {
	var lastErr error
	text := placeholder.ReplaceAllStringFunc(format, func(found string) string {
		if value, ok := extra[strings.Trim(found, "${ }")]; ok {
			return value
		}
		name := valueName.FindStringSubmatch(found)
		if name == nil {
			lastErr = fmt.Errorf("%s is unknown: expected ${value.NAME}", found)
			return ""
		}
		value, ok := identity.Values[name[1]]
		if !ok {
			lastErr = cluster.Errorf(cluster.CodeNotFound, "value %s not found", name[1])
		}
		return value
	})
	return text, lastErr
}

// DefaultTokenNameFormat names the tokens of an auth method without a TokenNameFormat.
const DefaultTokenNameFormat = "${auth_method_type}-${auth_method_name}"

// Bind returns the token for an identity, with the roles and policies of the matching binding
// rules. If none binds anything, the error says why.
func Bind(sn *state.Snapshot, m *cluster.ACLAuthMethod, identity Identity) (cluster.ACLToken, error) {
	t := cluster.ACLToken{Type: cluster.ACLTokenClient, Global: m.TokenLocality == "global", ExpirationTTL: m.MaxTokenTTL}
	var err error
	t.Name, err = interpolate(cmp.Or(m.TokenNameFormat, DefaultTokenNameFormat), identity, map[string]string{"auth_method_type": m.Type, "auth_method_name": m.Name})
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return t, fmt.Errorf("format token name: %w", err)
	}
	failures := []string{}
	for rule, err := range BindingRules(sn) {
		if err != nil {
			return t, err
		}
		if rule.AuthMethod != m.Name {
			continue
		}
		selected, err := identity.selects(rule.Selector)
		if err == nil && selected {
			err = applyBindingRule(sn, &t, rule, identity)
		}
		if err != nil {
			failures = append(failures, fmt.Sprintf("rule %s: %s", rule.ID, err))
		}
	}
	switch {
	case t.Type == cluster.ACLTokenManagement:
		t.Policies, t.Roles = nil, nil
	case len(t.Policies)+len(t.Roles) > 0:
	case len(failures) > 0:
		return t, cluster.Errorf(cluster.CodeForbidden, "no role or policy bindings matched: %s", strings.Join(failures, "; "))
	case identity.Values[ProjectIDValue] != "":
		return t, cluster.Errorf(cluster.CodeForbidden, "no role or policy bindings matched: no binding rule of method %q selects the values %s: "+
			"if the project was renamed or recreated, remove its pipeline with `cluster access remove` and add it again", m.Name, identity)
	default:
		return t, cluster.Errorf(cluster.CodeForbidden, "no role or policy bindings matched: no binding rule of method %q selects the values %s",
			m.Name, identity)
	}
	return t, nil
}

// applyBindingRule adds the rule's role, policy or management type to the token.
func applyBindingRule(sn *state.Snapshot, t *cluster.ACLToken, rule *cluster.ACLBindingRule, identity Identity) error {
	name, err := interpolate(rule.BindName, identity, nil)
	if err != nil {
		return err
	}
	switch rule.BindType {
	case cluster.ACLBindManagement:
		t.Type = cluster.ACLTokenManagement
	case cluster.ACLBindPolicy:
		policy, err := PolicyNamed(sn, name)
		if err != nil {
			return err
		}
		if policy == nil {
			return fmt.Errorf("policy %.200q not found", name)
		}
		t.Policies = lists.AppendUnique(t.Policies, name)
	case cluster.ACLBindRole:
		role, err := RoleNamed(sn, name)
		if err == nil && role == nil {
			role, err = Role(sn, name)
		}
		if err != nil {
			return err
		}
		if role == nil {
			return fmt.Errorf("role %.200q not found", name)
		}
		if link := (cluster.ACLRoleLink{ID: role.ID, Name: role.Name}); !slices.Contains(t.Roles, link) {
			t.Roles = append(t.Roles, link)
		}
	}
	return nil
}

// String formats the identity for error messages.
func (identity Identity) String() string {
	text, err := json.Marshal(map[string]any{"value": identity.Values, "list": identity.Lists})
	if err != nil {
		return err.Error()
	}
	return string(text[:min(len(text), 1000)])
}

// CheckMethod validates an auth method. Package signin validates its provider settings.
func CheckMethod(m *cluster.ACLAuthMethod) error {
	if !cluster.IsName(m.Name, "-") {
		return cluster.Errorf(cluster.CodeInvalid, "invalid name %.130q: an auth method name must be 1 to 128 letters, digits and dashes", m.Name)
	}
	if m.Type != cluster.ACLMethodOIDC && m.Type != cluster.ACLMethodJWT {
		return cluster.Errorf(cluster.CodeInvalid, "invalid token type %.40q: expected %s or %s", m.Type, cluster.ACLMethodJWT, cluster.ACLMethodOIDC)
	}
	if m.TokenLocality != "local" && m.TokenLocality != "global" {
		return cluster.Errorf(cluster.CodeInvalid, "invalid token locality %.40q: expected local or global", m.TokenLocality)
	}
	if m.MaxTokenTTL <= 0 {
		return cluster.Errorf(cluster.CodeInvalid, "MaxTokenTTL is required: it is the lifetime of issued tokens, such as 8h")
	}
	if m.Config == nil {
		return cluster.Errorf(cluster.CodeInvalid, "Config is required: it specifies the trusted identity provider")
	}
	return checkFormat(m.TokenNameFormat, "TokenNameFormat", "auth_method_type", "auth_method_name")
}

// CheckRule validates a binding rule.
func CheckRule(rule *cluster.ACLBindingRule) error {
	if _, err := (Identity{}).selects(rule.Selector); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read selector %.200q: %w: expected an expression such as value.project == \"shop/web\" or \"admins\" in list.groups", rule.Selector, err)
	}
	switch rule.BindType {
	case cluster.ACLBindManagement:
		if rule.BindName != "" {
			return cluster.Errorf(cluster.CodeInvalid, "BindName %.200q has no effect with BindType management: remove it", rule.BindName)
		}
		return nil
	case cluster.ACLBindRole, cluster.ACLBindPolicy:
		if rule.BindName == "" {
			return cluster.Errorf(cluster.CodeInvalid, "BindName is required: specify the %s", rule.BindType)
		}
		return checkFormat(rule.BindName, "BindName")
	}
	return cluster.Errorf(cluster.CodeInvalid, "invalid BindType %.40q: expected role, policy or management", rule.BindType)
}

// checkFormat rejects a format with placeholders that interpolate does not know.
func checkFormat(format, field string, extra ...string) error {
	names := map[string]string{}
	for _, name := range extra {
		names[name] = name
	}
	if _, err := interpolate(format, Identity{}, names); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return cluster.Errorf(cluster.CodeInvalid, "read %s: %w", field, err)
	}
	return nil
}
