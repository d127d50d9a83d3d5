// Package clonecheck detects two hosts with the same node ID, as after cloning a virtual machine,
// and decides which of them must stop.
package clonecheck
