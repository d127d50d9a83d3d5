// Package drivertest is the conformance suite that every driver must pass. [Test] runs real tasks
// and observes them from outside. Only tests import this package.
package drivertest
