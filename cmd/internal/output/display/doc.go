// Package display formats the objects that several command groups print, such as allocations,
// deployments and job diffs.
package display
