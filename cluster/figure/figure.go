// Package figure defines metrics (counters, gauges, histograms and summaries), and encodes them in
// the Prometheus text format.
//
// The format takes only a few lines of code, whereas the client libraries bring a second encoding
// that adds 2 MB to the binary.
package figure

import (
	"bytes"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// ContentType is the media type of [Text].
const ContentType = "text/plain; version=0.0.4; charset=utf-8"

// Sample is one metric sample.
type Sample struct {
	Name  string // such as cluster_client_lease_failures_total
	Help  string
	Total bool // a counter: it only increases during the process's life
	Value float64
	// Labels distinguish samples with the same name, which must all have the same label names.
	Labels map[string]string
	// Histogram replaces Total and Value, unless it is nil.
	Histogram *Histogram
	// Summary replaces Total and Value, unless it is nil.
	Summary *Summary
}

// Summary describes a distribution by quantiles of its recent values.
type Summary struct {
	Quantiles []Quantile
	Count     uint64 // total number of values
	Sum       float64
}

// Quantile is the value below which a fraction of the values lie. It is NaN if there are none.
type Quantile struct{ Fraction, Value float64 }

// Histogram counts values in cumulative buckets.
type Histogram struct {
	Steps  []float64 // upper bounds, ascending
	Within []uint64  // for each bound, the number of values at or below it
	Count  uint64    // total number of values
	Sum    float64
}

// Add records a value.
func (h *Histogram) Add(value float64) {
	for i, step := range h.Steps {
		if value <= step {
			h.Within[i]++
		}
	}
	h.Count++
	h.Sum += value
}

// Sort groups the samples by name, keeping their order within a name.
func Sort(all []Sample) {
	sort.SliceStable(all, func(i, j int) bool { return all[i].Name < all[j].Name })
}

// Text encodes the samples in the Prometheus text format. It sorts them in place.
func Text(all []Sample) []byte {
	Sort(all)
	var b bytes.Buffer
	line := func(labels string, value string, name ...string) {
		for _, part := range name {
			b.WriteString(part)
		}
		if labels != "" {
			b.WriteString("{" + labels + "}")
		}
		b.WriteString(" " + value + "\n")
	}
	for i, f := range all {
		labels := labels(f.Labels)
		if i == 0 || all[i-1].Name != f.Name {
			b.WriteString("# HELP " + f.Name + " " + helpQuotes.Replace(f.Help) + "\n# TYPE " + f.Name + " " + f.kind() + "\n")
		}
		before := labels
		if before != "" {
			before += ","
		}
		switch h, s := f.Histogram, f.Summary; {
		case h != nil:
			for i, step := range h.Steps {
				line(before+`le="`+number(step)+`"`, strconv.FormatUint(h.Within[i], 10), f.Name, "_bucket")
			}
			count := strconv.FormatUint(h.Count, 10)
			line(before+`le="+Inf"`, count, f.Name, "_bucket")
			line(labels, number(h.Sum), f.Name, "_sum")
			line(labels, count, f.Name, "_count")
		case s != nil:
			for _, q := range s.Quantiles {
				line(before+`quantile="`+number(q.Fraction)+`"`, number(q.Value), f.Name)
			}
			line(labels, number(s.Sum), f.Name, "_sum")
			line(labels, strconv.FormatUint(s.Count, 10), f.Name, "_count")
		default:
			line(labels, number(f.Value), f.Name)
		}
	}
	return b.Bytes()
}

func (s *Sample) kind() string {
	switch {
	case s.Histogram != nil:
		return "histogram"
	case s.Summary != nil:
		return "summary"
	case s.Total:
		return "counter"
	}
	return "gauge"
}

func number(value float64) string { return strconv.FormatFloat(value, 'g', -1, 64) }

var (
	helpQuotes  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelQuotes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
)

func labels(all map[string]string) string {
	var b strings.Builder
	for i, name := range slices.Sorted(maps.Keys(all)) {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(name + `="` + labelQuotes.Replace(all[name]) + `"`)
	}
	return b.String()
}
