// Package passthrough has the parts that the ingress and the Connect gateway need to forward traffic
// unchanged, where net/http and io.Copy would alter or lose it.
package passthrough
