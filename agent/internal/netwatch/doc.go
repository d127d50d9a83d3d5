// Package netwatch receives the kernel's notifications about interfaces, routes and firewall rules.
package netwatch
