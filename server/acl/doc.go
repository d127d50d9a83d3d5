// Package acl implements access control: it parses ACL policies, evaluates permissions, and stores
// tokens, policies, roles, auth methods and the audit log in the state. It does no I/O.
//
// A capability is denied unless a policy grants it, and an explicit deny overrides all grants.
// Among namespace patterns the most specific match applies: "shop-eu" before "shop-*" before "*".
package acl
