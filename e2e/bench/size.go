package main

import (
	"context"
	"debug/elf"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// size prints the size of the binary, and which modules its code and data come from.
//
// About half is code, a third the runtime's function table, and the rest types and strings. This
// project's packages are about a third of the total, and instantiations of generic sorting 2 MB.
// text/template calls methods by name, so the linker keeps all exported methods of used types.
func (b *bench) size(ctx context.Context) error {
	file, err := os.Stat(b.program)
	if err != nil {
		return err
	}
	fmt.Printf("size: %.1f MB\n", megabytes(file.Size()))
	whole := filepath.Join(b.dir, "symbols")
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-tags", "urfave_cli_no_docs", "-o", whole, "./cmd/cluster")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build with symbols: %w\n%s", err, out)
	}
	modules, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Path}}", "all").Output()
	if err != nil {
		return fmt.Errorf("list modules: %w", err)
	}
	return sizes(whole, strings.Fields(string(modules)))
}

// sizes prints the total symbol size per module, and the section sizes, which include data without
// symbols.
func sizes(program string, modules []string) error {
	f, err := elf.Open(program)
	if err != nil {
		return err
	}
	defer f.Close()
	symbols, err := f.Symbols()
	if err != nil {
		return err
	}
	sums := map[string]int64{}
	for _, s := range symbols {
		if s.Section < elf.SHN_LORESERVE && s.Section > 0 && f.Sections[s.Section].Type != elf.SHT_NOBITS {
			sums[moduleOf(s.Name, modules)] += int64(s.Size)
		}
	}
	names := slices.SortedFunc(maps.Keys(sums), func(a, b string) int { return int(sums[b] - sums[a]) })
	for _, name := range names[:min(16, len(names))] {
		fmt.Printf("  %7.2f MB  %s\n", megabytes(sums[name]), name)
	}
	for _, s := range f.Sections {
		if s.Flags&elf.SHF_ALLOC != 0 && s.Type != elf.SHT_NOBITS && s.Size > 1<<20 {
			fmt.Printf("  %7.2f MB  section %s\n", megabytes(int64(s.Size)), s.Name)
		}
	}
	return nil
}

// moduleOf returns the module of a symbol: the longest module path that is a prefix of its name.
func moduleOf(symbol string, modules []string) string {
	symbol = strings.TrimPrefix(strings.TrimPrefix(symbol, "type:.eq."), "go:itab.*")
	best := "standard library, runtime and type descriptions"
	longest := 0
	for _, module := range modules {
		if rest, ok := strings.CutPrefix(symbol, module); ok && len(module) > longest && (rest == "" || rest[0] == '.' || rest[0] == '/') {
			best, longest = module, len(module)
		}
	}
	return best
}
