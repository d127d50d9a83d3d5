// This file parses a Dockerfile with BuildKit's packages.

package dockerfile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

// MaxSize limits a Dockerfile, in bytes.
const MaxSize = 1 << 20

// parsedFile is a Dockerfile before variables are expanded.
type parsedFile struct {
	escape     rune
	globalArgs []instructions.ArgCommand
	stages     []instructions.Stage
}

// standardSyntax matches the names of Docker's own frontend images, also at a mirror.
var standardSyntax = regexp.MustCompile(`(^|/)docker/dockerfile(-upstream)?([:@]|$)`)

func parse(name string, text []byte) (*parsedFile, error) {
	fail := func(line int, err error) (*parsedFile, error) { return nil, &Error{name, line, err} }
	switch {
	case len(text) > MaxSize:
		return fail(0, fmt.Errorf("the file exceeds the limit of %d MB: move long scripts to files, and COPY them", MaxSize>>20))
	case bytes.HasPrefix(text, []byte{0xff, 0xfe}), bytes.HasPrefix(text, []byte{0xfe, 0xff}), bytes.IndexByte(text, 0) >= 0:
		return fail(0, errors.New("the file is UTF-16 or binary: save it as UTF-8"))
	case len(bytes.TrimSpace(text)) == 0:
		return fail(0, errors.New("the file is empty: start it with FROM"))
	}
	if syntax, _, at, found := parser.DetectSyntax(text); found && !standardSyntax.MatchString(syntax) {
		return fail(firstLine(at), fmt.Errorf("the custom frontend %.200q is not supported: remove the syntax directive, or use docker/dockerfile", syntax))
	}
	tree, err := parser.Parse(bytes.NewReader(text))
	if err != nil {
		return fail(errorLine(err), err)
	}
	if len(tree.AST.Children) > maxInstructions {
		return fail(0, errTooManyInstructions)
	}
	file := &parsedFile{escape: tree.EscapeToken}
	for _, node := range tree.AST.Children {
		if err := file.add(node); err != nil {
			return fail(node.StartLine, err)
		}
	}
	if len(file.stages) == 0 {
		return fail(0, errors.New("the file has no FROM instruction"))
	}
	return file, nil
}

// add adds an instruction to the current stage.
func (f *parsedFile) add(node *parser.Node) error {
	parsed, err := instructions.ParseInstruction(node)
	if err != nil {
		return err
	}
	if arg, ok := parsed.(*instructions.ArgCommand); ok && len(f.stages) == 0 {
		f.globalArgs = append(f.globalArgs, *arg)
		return nil
	}
	if stage, ok := parsed.(*instructions.Stage); ok {
		f.stages = append(f.stages, *stage)
		return nil
	}
	command, ok := parsed.(instructions.Command)
	if !ok || len(f.stages) == 0 {
		return fmt.Errorf("%s must follow a FROM instruction", strings.ToUpper(node.Value))
	}
	f.stages[len(f.stages)-1].AddCommand(command)
	return nil
}

// parseTrigger parses the instruction of an ONBUILD.
func parseTrigger(text string) (instructions.Command, error) {
	tree, err := parser.Parse(strings.NewReader(text))
	if err != nil {
		return nil, err
	}
	if len(tree.AST.Children) != 1 {
		return nil, errors.New("it is not a single instruction")
	}
	return instructions.ParseCommand(tree.AST.Children[0])
}

// LastLine returns the line at which the instruction that starts at a line ends, including its
// heredocs. If there is no such instruction, it returns that line.
func LastLine(text []byte, first int) int {
	if tree, err := parser.Parse(bytes.NewReader(text)); err == nil {
		for _, node := range tree.AST.Children {
			if node.StartLine == first {
				return node.EndLine
			}
		}
	}
	return first
}

func firstLine(at []parser.Range) int {
	if len(at) == 0 {
		return 0
	}
	return at[0].Start.Line
}

func errorLine(err error) int {
	if located, ok := errors.AsType[*parser.LocationError](err); ok && len(located.Locations) > 0 {
		return firstLine(located.Locations[0])
	}
	return 0
}

// commandText returns an instruction as written, with runs of white space collapsed.
func commandText(c instructions.Command) string {
	return strings.Join(strings.Fields(fmt.Sprint(c)), " ")
}
