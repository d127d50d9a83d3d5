// Package signin authenticates users with JWT and OIDC identity providers.
//
// It returns the claims that a provider has signed. Package acl checks their issuer, audience and
// validity period, and maps them to permissions.
package signin
