// This file defines the problems of manifests.

package kube

import "github.com/cluster/cluster/internal/project"

// Severity says what a problem prevents.
type Severity uint8

// The severities.
const (
	Warning Severity = iota
	// Unprotected means that something would be less protected than written. It prevents a deployment
	// unless the user accepts it, but not a conversion.
	Unprotected
	// Missing means that the cluster lacks something. It prevents a deployment, but not a conversion.
	Missing
	Invalid
)

// Problem is something that a manifest asks for and does not get. It has no secret values.
type Problem struct {
	Severity Severity
	JobID    string // "" unless it concerns one workload
	Position string // FILE:LINE; "" for a stored object
	Key      string // the object, and the path of the field
	Text     string
}

// AcceptFlag is the name of the flag that accepts Unprotected problems.
const AcceptFlag = "accept-unprotected"

// ForEngine returns the problem in the terms of the deployment engine. With offline, it is for a
// conversion. accepted applies to Unprotected problems.
func (p Problem) ForEngine(offline, accepted bool) project.Problem {
	fatal := p.Severity == Invalid || !offline && (p.Severity == Missing || p.Severity == Unprotected && !accepted)
	if fatal && p.Severity == Unprotected {
		p.Text += "; or pass --" + AcceptFlag + " to deploy without this protection"
	}
	return project.Problem{Service: p.JobID, Position: p.Position, Key: p.Key, Text: p.Text, Fatal: fatal}
}
