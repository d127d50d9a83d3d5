// Package parity compares the built-in container runtime with a Docker engine. It runs the same
// images and jobs on an agent with each, and compares everything that a task and its owner can
// observe. cases.go has the test cases and the intended differences, and probe is the program in
// the images.
//
// A difference is either fixed in driver/builtin or driver/container, or listed with its reason in
// cases.go and in docs/reference/container-runtimes.md.
//
// saved_image.go has the helpers of another comparison, that of image builds with BuildKit.
package parity
