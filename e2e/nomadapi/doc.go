// Package nomadapi tests API compatibility with Nomad's official Go client and its command
// line. It is a separate module, so that the product does not depend on that client.
package nomadapi
