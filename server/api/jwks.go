package api

// The routes for verifying workload identity tokens.
var (
	TokenKeys   = Route{Method: "GET", Path: "/.well-known/jwks.json", Needs: NeedsNothing, Kind: Local, Global: true}
	TokenIssuer = Route{Method: "GET", Path: "/.well-known/openid-configuration", Needs: NeedsNothing, Kind: Local, Global: true}
)

func jwksRoutes() []Route {
	return []Route{TokenKeys, TokenIssuer}
}

// Issuer is the OpenID Connect discovery document.
type Issuer struct {
	Issuer     string   `json:"issuer"`
	Keys       string   `json:"jwks_uri"`
	Responses  []string `json:"response_types_supported"`
	Subjects   []string `json:"subject_types_supported"`
	Algorithms []string `json:"id_token_signing_alg_values_supported"`
}

// PublicKeys is the JWK set (RFC 7517) that verifies workload identity tokens.
type PublicKeys struct {
	Keys []PublicKey `json:"keys"`
}

// PublicKey is an RSA key of the set. Tokens refer to it by ID.
type PublicKey struct {
	Use       string `json:"use"` // sig
	Type      string `json:"kty"` // RSA
	ID        string `json:"kid"`
	Algorithm string `json:"alg"` // RS256
	Modulus   string `json:"n"`   // both in base64url without padding
	Exponent  string `json:"e"`
}
