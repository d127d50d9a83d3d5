package cluster

import "time"

// Auth method types.
const (
	ACLMethodOIDC = "OIDC" // a user logs in with a browser
	ACLMethodJWT  = "JWT"  // a program presents a token from an identity provider
)

// RedactedSecret replaces a secret in responses.
const RedactedSecret = "redacted"

// ACLAuthMethod exchanges a login at an identity provider (single sign-on) for an ACL token.
type ACLAuthMethod struct {
	Name            string // 1 to 128 letters, digits and dashes
	Type            string // ACLMethodOIDC or ACLMethodJWT
	TokenLocality   string // local or global
	TokenNameFormat string // template for token names, with ${auth_method_type}, ${auth_method_name} and ${value.NAME}
	MaxTokenTTL     Lifetime
	Default         bool // used when a login names no method of this type
	Config          *ACLAuthMethodConfig
	CreateTime      time.Time
	ModifyTime      time.Time
	CreateIndex     uint64
	ModifyIndex     uint64
}

// ACLAuthMethodConfig specifies the identity provider that a method trusts. Exactly one of
// JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL is set.
type ACLAuthMethodConfig struct {
	JWTValidationPubKeys []string // PEM
	JWKSURL              string
	OIDCDiscoveryURL     string // the issuer, without /.well-known/…
	OIDCClientID         string
	OIDCClientSecret     string // RedactedSecret in responses
	OIDCClientAssertion  *OIDCClientAssertion
	OIDCEnablePKCE       bool // use PKCE even if the provider does not advertise it
	OIDCDisableUserInfo  bool
	OIDCScopes           []string // in addition to openid
	BoundAudiences       []string // the token must have one of them; empty: any, or for OIDC the client ID
	BoundIssuer          []string // empty: any, or the issuer of OIDCDiscoveryURL
	AllowedRedirectURIs  []string
	DiscoveryCaPem       []string // CA certificates for OIDCDiscoveryURL; empty: the host's trust store
	JWKSCACert           string   // the same for JWKSURL
	SigningAlgs          []string // empty: all public-key algorithms
	ExpirationLeeway     Lifetime // lifetime of a token without an expiry claim
	NotBeforeLeeway      Lifetime // how long before its expiry a token without a start claim becomes valid
	ClockSkewLeeway      Lifetime // tolerated clock skew; 0: one minute; negative: none
	ClaimMappings        map[string]string
	ListClaimMappings    map[string]string
	VerboseLogging       bool // log claims at debug level
}

// OIDCClientAssertion authenticates the cluster to the provider with a signed assertion instead of
// the client secret.
type OIDCClientAssertion struct {
	Audience     []string // empty: OIDCDiscoveryURL
	KeySource    string   // private_key or client_secret
	KeyAlgorithm string
	PrivateKey   *OIDCClientAssertionKey
	ExtraHeaders map[string]string
}

// OIDCClientAssertionKey signs assertions. The provider finds the public key by KeyID or by the
// certificate's digest.
type OIDCClientAssertionKey struct {
	PemKey      string // RedactedSecret in responses
	PemKeyFile  string
	KeyIDHeader string
	KeyID       string
	PemCert     string
	PemCertFile string
}

// Values of ACLBindingRule.BindType.
const (
	ACLBindRole       = "role"
	ACLBindPolicy     = "policy"
	ACLBindManagement = "management"
)

// ACLBindingRule maps logins through an auth method to a role or policy.
type ACLBindingRule struct {
	ID          string
	Description string
	AuthMethod  string
	Selector    string // an expression over value.NAME and list.NAME; "" matches every login
	BindType    string // ACLBindRole, ACLBindPolicy or ACLBindManagement
	BindName    string // the role or policy name; it can contain ${value.NAME}
	CreateTime  time.Time
	ModifyTime  time.Time
	CreateIndex uint64
	ModifyIndex uint64
}
