// Package netdoctor implements `cluster doctor network`. It diagnoses allocation networking by sending
// real packets between temporary test allocations and to other nodes.
package netdoctor
