// This file keeps former names of this package.

package server

import "github.com/cluster/cluster/cluster/figure"

// Figure is a metric sample.
//
// Deprecated: Use [figure.Figure].
type Figure = figure.Figure
