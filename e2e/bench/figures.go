// This file collects figures over several rounds and prints them, for one binary or as a comparison
// of two.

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

// figure is one measured value.
type figure struct {
	name  string
	unit  string // unitRate is the only unit for which more is better
	value float64
}

const unitRate = "/s"

func milliseconds(name string, d time.Duration) figure {
	return figure{name, "ms", float64(d) / float64(time.Millisecond)}
}

// figureRow is a row that returns its results, so that two binaries can be compared.
type figureRow struct {
	name    string
	measure func(*bench, context.Context) ([]figure, error)
}

var figureRows = []figureRow{
	{"headline", (*bench).headline},
	{"unplaceable", (*bench).unplaceableJobs},
	{"dispatches", (*bench).dispatches},
	{"rotation", (*bench).keyRotation},
}

// samples holds the figures of all rounds. Each round has the same figures in the same order.
type samples [][]figure

// sorted returns the values of the i-th figure, ascending.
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

// printComparison prints a table of both binaries' figures, and their ratios.
func printComparison(w io.Writer, revision string, before, after samples) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "median (range) of %d\t%s\tthis tree\tratio\n", len(after), revision)
	for i, f := range after[0] {
		old, now := before.sorted(i), after.sorted(i)
		fmt.Fprintf(table, "%s\t%s\t%s\t%.2f %s\n", f.name, formatValues(old, f.unit), formatValues(now, f.unit), median(now)/median(old), verdict(old, now, f.unit))
	}
	return table.Flush()
}

// print measures the row b.rounds times, and prints its figures.
func (row figureRow) print(b *bench, ctx context.Context) error {
	var all samples
	for range b.rounds {
		figures, err := row.measure(b, ctx)
		if err != nil {
			return err
		}
		all = append(all, figures)
	}
	fmt.Printf("%s: median (range) of %d\n", row.name, len(all))
	for i, f := range all[0] {
		fmt.Printf("  %s: %s\n", f.name, formatValues(all.sorted(i), f.unit))
	}
	return nil
}

// compare measures the named figure rows alternately for another binary and for this one. Each goes
// first in every other round, so that a drift of the machine affects both.
func (b *bench) compare(ctx context.Context, revision, program string, names []string) error {
	var selected []figureRow
	for _, name := range names {
		i := slices.IndexFunc(figureRows, func(row figureRow) bool { return row.name == name })
		if i < 0 {
			return fmt.Errorf("compare row %q: only headline, unplaceable, dispatches and rotation can be compared", name)
		}
		selected = append(selected, figureRows[i])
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
			var all []figure
			for _, row := range selected {
				figures, err := row.measure(sides[side], ctx)
				if err != nil {
					return fmt.Errorf("measure %s of %s: %w", row.name, labels[side], err)
				}
				all = append(all, figures...)
			}
			results[side] = append(results[side], all)
		}
	}
	return printComparison(os.Stdout, revision, results[0], results[1])
}
