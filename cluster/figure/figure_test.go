package figure

import (
	"bytes"
	"math"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// This uses Prometheus's own parser.
func TestPrometheusParsesText(t *testing.T) {
	h := &Histogram{Steps: []float64{.1, 1}, Within: make([]uint64, 2)}
	for _, value := range []float64{.05, .1, .5, 7} {
		h.Add(value)
	}
	hostile := "a\\b\"c\nd{},=\xc3\xa9"
	text := Text([]Sample{
		{Name: "b_total", Help: "Of\nb\\.", Total: true, Value: 3e9, Labels: map[string]string{"z": "1", "a": hostile}},
		{Name: "c_seconds", Help: "Times.", Histogram: h, Labels: map[string]string{"route": "x"}},
		{Name: "a", Help: "Of a.", Value: math.Inf(-1)},
		{Name: "b_total", Help: "Of\nb\\.", Total: true, Value: 4, Labels: map[string]string{"z": "2", "a": ""}},
		{Name: "d_seconds", Help: "Times.", Histogram: h},
		{Name: "e", Help: "Times.", Summary: &Summary{Quantiles: []Quantile{{.5, 2}, {.9, math.NaN()}}, Count: 3, Sum: 9}, Labels: map[string]string{"host": "x"}},
	})
	parser := expfmt.NewTextParser(model.LegacyValidation)
	all, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil || len(all) != 5 {
		t.Fatalf("got %d families, %v, of\n%s\nwant 5 families", len(all), err, text)
	}
	if a := all["a"]; a.GetHelp() != "Of a." || !math.IsInf(a.Metric[0].GetGauge().GetValue(), -1) {
		t.Errorf("a is %v, want its help and -Inf", a)
	}
	b := all["b_total"]
	if b.GetHelp() != "Of\nb\\." || len(b.Metric) != 2 || b.Metric[0].Label[0].GetValue() != hostile || b.Metric[0].GetCounter().GetValue() != 3e9 || b.Metric[1].GetCounter().GetValue() != 4 {
		t.Errorf("b is %v, want its escaped help and label, and two counters", b)
	}
	if e := all["e"].Metric[0].GetSummary(); e.GetSampleCount() != 3 || e.GetSampleSum() != 9 || len(e.Quantile) != 2 || e.Quantile[0].GetValue() != 2 || !math.IsNaN(e.Quantile[1].GetValue()) {
		t.Errorf("e is %v, want a summary of 3 samples", e)
	}
	for _, name := range []string{"c_seconds", "d_seconds"} {
		c := all[name].Metric[0].GetHistogram()
		if c.GetSampleCount() != 4 || c.GetSampleSum() != 7.65 || len(c.Bucket) != 3 || c.Bucket[0].GetCumulativeCount() != 2 || c.Bucket[1].GetCumulativeCount() != 3 || c.Bucket[1].GetUpperBound() != 1 || c.Bucket[2].GetCumulativeCount() != 4 {
			t.Errorf("%s = %v, want cumulative counts of 2, 3 and 4", name, c)
		}
	}
}
