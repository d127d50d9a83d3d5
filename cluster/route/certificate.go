package route

import "time"

// Certificate is a TLS certificate that an ingress serves for its names.
type Certificate struct {
	Names      []string  // lowercase; "*.example.org" covers one subdomain level
	Chain, Key []byte    // PEM
	Source     string    // SourceACME, SourceFile or SourceInternal
	Ends       time.Time // expiry
	// Answers marks a response to an ACME tls-alpn-01 challenge, which is served only to the CA.
	Answers bool `json:",omitempty"`
}

// Certificate sources, in order of precedence for a name.
const (
	SourceFile     = "given"   // from the operator's file
	SourceACME     = "ordered" // from an ACME CA
	SourceInternal = "inside"  // from the internal CA
)

// Challenge is the response to an ACME http-01 challenge.
type Challenge struct{ Name, Token, Answer string }
