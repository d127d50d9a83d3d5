// This file collects measurements over several rounds and prints them, for one binary or as
// a comparison of two.

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"
)

// measurement is one measured value.
type measurement struct {
	name  string
	unit  string // unitRate is the only unit for which more is better
	value float64
}

const unitRate = "/s"

func milliseconds(name string, d time.Duration) measurement {
	return measurement{name, "ms", float64(d) / float64(time.Millisecond)}
}

// comparableRow is a row that returns its results, so that two binaries can be compared.
type comparableRow struct {
	name    string
	measure func(*bench, context.Context) ([]measurement, error)
}

var comparableRows = []comparableRow{
	{"headline", (*bench).headline},
	{"unplaceable", (*bench).unplaceableJobs},
	{"dispatches", (*bench).dispatches},
	{"rotation", (*bench).keyRotation},
}

// samples holds the results of all rounds. Each round has the same measurements in the same order.
type samples [][]measurement

// sorted returns the values of the i-th measurement, ascending.
func (s samples) sorted(i int) []float64 {
	values := make([]float64, len(s))
	for round := range s {
		values[round] = s[round][i].value
	}
	slices.Sort(values)
	return values
}

// median returns the median of sorted values.
func median[T ~int64 | ~float64](sorted []T) T {
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// formatValues formats the median and the range of sorted values.
func formatValues(sorted []float64, unit string) string {
	text := formatNumber(median(sorted)) + " " + unit
	if len(sorted) > 1 {
		text += " (" + formatNumber(sorted[0]) + " to " + formatNumber(sorted[len(sorted)-1]) + ")"
	}
	return text
}

// formatNumber keeps about three significant digits, without an exponent.
func formatNumber(v float64) string {
	decimals := 0
	for limit := 100.0; limit > 1 && v < limit; limit /= 10 {
		decimals++
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}

const (
	// noiseRatio is the smallest ratio of two medians that counts as a difference.
	noiseRatio = 1.05
	// minVerdictRounds is the number of rounds below which ranges say nothing about the noise.
	minVerdictRounds = 3
)

// verdict returns "better" or "worse" if the sorted values of the new binary differ from those of
// the old one by more than noise: the ranges do not overlap, and the medians differ by noiseRatio.
func verdict(before, after []float64, unit string) string {
	if len(before) < minVerdictRounds {
		return ""
	}
	higher := after[0] > before[len(before)-1] && median(after) > noiseRatio*median(before)
	lower := before[0] > after[len(after)-1] && median(before) > noiseRatio*median(after)
	switch {
	case !higher && !lower:
		return ""
	case higher == (unit == unitRate):
		return "better"
	}
	return "worse"
}

// printComparison prints a table of both binaries' measurements, and their ratios.
func printComparison(w io.Writer, revision string, before, after samples) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "median (range) of %d\t%s\tthis tree\tratio\n", len(after), revision)
	for i, m := range after[0] {
		old, now := before.sorted(i), after.sorted(i)
		fmt.Fprintf(table, "%s\t%s\t%s\t%.2f %s\n", m.name, formatValues(old, m.unit), formatValues(now, m.unit), median(now)/median(old), verdict(old, now, m.unit))
	}
	return table.Flush()
}

// print measures the row b.rounds times, and prints its measurements.
func (row comparableRow) print(b *bench, ctx context.Context) error {
	var all samples
	for range b.rounds {
		measurements, err := row.measure(b, ctx)
		if err != nil {
			return err
		}
		all = append(all, measurements)
	}
	fmt.Printf("%s: median (range) of %d\n", row.name, len(all))
	for i, m := range all[0] {
		fmt.Printf("  %s: %s\n", m.name, formatValues(all.sorted(i), m.unit))
	}
	return nil
}

// compare measures the named rows alternately for another binary and for this one. Each goes
// first in every other round, so that a drift of the machine affects both.
func (b *bench) compare(ctx context.Context, revision, program string, names []string) error {
	var selected []comparableRow
	for _, name := range names {
		i := slices.IndexFunc(comparableRows, func(row comparableRow) bool { return row.name == name })
		if i < 0 {
			return fmt.Errorf("compare row %q: only headline, unplaceable, dispatches and rotation can be compared", name)
		}
		selected = append(selected, comparableRows[i])
	}
	other := *b
	other.program = filepath.Join(b.dir, "other")
	if err := install(program, other.program); err != nil {
		return err
	}
	sides, labels := [2]*bench{&other, b}, [2]string{revision, "this tree"}
	var results [2]samples
	for round := range b.rounds {
		for _, side := range [2]int{round % 2, 1 - round%2} {
			fmt.Fprintf(os.Stderr, "round %d of %d: %s (load average %s)\n", round+1, b.rounds, labels[side], loadAverage())
			var all []measurement
			for _, row := range selected {
				measurements, err := row.measure(sides[side], ctx)
				if err != nil {
					return fmt.Errorf("measure %s of %s: %w", row.name, labels[side], err)
				}
				all = append(all, measurements...)
			}
			results[side] = append(results[side], all)
		}
	}
	return printComparison(os.Stdout, revision, results[0], results[1])
}
