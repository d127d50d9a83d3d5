package cluster

import "time"

// The kinds of auth methods.
const (
	ACLMethodOIDC = "OIDC" // a person signs in with a browser
	ACLMethodJWT  = "JWT"  // a program shows a token that an identity provider gave it
)

// RedactedSecret stands where a secret is that nobody is shown.
const RedactedSecret = "redacted"

// ACLAuthMethod is a way to get a token from the cluster: by what an identity provider says of who asks.
type ACLAuthMethod struct {
	Name            string // 1 to 128 letters, digits and dashes
	Type            string // ACLMethodOIDC or ACLMethodJWT
	TokenLocality   string // local or global
	TokenNameFormat string // what its tokens are called, with ${auth_method_type}, ${auth_method_name} and ${value.NAME}
	MaxTokenTTL     Lifetime
	Default         bool // who names no method of its type takes this
	Config          *ACLAuthMethodConfig
	CreateTime      time.Time
	ModifyTime      time.Time
	CreateIndex     uint64
	ModifyIndex     uint64
}

// ACLAuthMethodConfig says whom a method believes what. Of JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL it has one.
type ACLAuthMethodConfig struct {
	JWTValidationPubKeys []string // PEM
	JWKSURL              string
	OIDCDiscoveryURL     string // the issuer, without /.well-known/…
	OIDCClientID         string
	OIDCClientSecret     string // RedactedSecret where it is shown
	OIDCClientAssertion  *OIDCClientAssertion
	OIDCEnablePKCE       bool // also with a provider that does not say that it can
	OIDCDisableUserInfo  bool
	OIDCScopes           []string // besides openid
	BoundAudiences       []string // one of them must be in the token; none: any, or with OIDC the client ID
	BoundIssuer          []string // none: any, or the one of OIDCDiscoveryURL
	AllowedRedirectURIs  []string
	DiscoveryCaPem       []string // who vouches for OIDCDiscoveryURL; none: those whom the machine trusts
	JWKSCACert           string   // the same for JWKSURL
	SigningAlgs          []string // none: all with public keys
	ExpirationLeeway     Lifetime // how long a token is taken that does not say when it ends
	NotBeforeLeeway      Lifetime // how long before its end one begins that does not say when
	ClockSkewLeeway      Lifetime // how far the provider's clock may be off; 0: a minute; less: not at all
	ClaimMappings        map[string]string
	ListClaimMappings    map[string]string
	VerboseLogging       bool // claims are in the log at level debug
}

// OIDCClientAssertion has the cluster prove to the provider who it is by a signature, not by showing its secret.
type OIDCClientAssertion struct {
	Audience     []string // none: OIDCDiscoveryURL
	KeySource    string   // private_key or client_secret
	KeyAlgorithm string
	PrivateKey   *OIDCClientAssertionKey
	ExtraHeaders map[string]string
}

// OIDCClientAssertionKey signs assertions. The provider finds its public half by KeyID, or by the digest of the certificate.
type OIDCClientAssertionKey struct {
	PemKey      string // RedactedSecret where it is shown
	PemKeyFile  string
	KeyIDHeader string
	KeyID       string
	PemCert     string
	PemCertFile string
}

// What binding rules bind.
const (
	ACLBindRole       = "role"
	ACLBindPolicy     = "policy"
	ACLBindManagement = "management"
)

// ACLBindingRule says what those get who sign in with a method.
type ACLBindingRule struct {
	ID          string
	Description string
	AuthMethod  string
	Selector    string // an expression over value.NAME and list.NAME; "": everybody
	BindType    string // ACLBindRole, ACLBindPolicy or ACLBindManagement
	BindName    string // of the role or the policy, with ${value.NAME}
	CreateTime  time.Time
	ModifyTime  time.Time
	CreateIndex uint64
	ModifyIndex uint64
}
