// Package testrestore has the decisions of `cluster backup test`: which service runs on a restored
// volume, how its copy is isolated, when a test is due, and how a result reads.
//
// The leader runs a test with a scratch volume and a child job of the service's job. As a child, the copy
// reads its parent's variables, and has no problems of its own.
package testrestore
