// This file matches constraints against nodes, and computes node classes.

package cluster

import (
	"cmp"
	"hash/fnv"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-version"
)

// Constraint operators.
const (
	OperandEqual          = "="  // also "==" and "is"
	OperandNotEqual       = "!=" // also "not"
	OperandVersion        = "version"
	OperandSemver         = "semver"
	OperandRegexp         = "regexp"
	OperandSetContains    = "set_contains"
	OperandSetContainsAll = "set_contains_all"
	OperandSetContainsAny = "set_contains_any"
	OperandIsSet          = "is_set"
	OperandIsNotSet       = "is_not_set"

	// These depend on other allocations, not on the node.

	OperandDistinctHosts    = "distinct_hosts"
	OperandDistinctProperty = "distinct_property"
)

// Resolve returns the node's value for one side of a constraint, or for a spread attribute:
// `${node.datacenter}`, `${attr.kernel.name}`, `${meta.rack}` and so on. Text that does not start
// with "${" is returned unchanged. The result is false for a missing value or an unknown name.
func (n *Node) Resolve(target string) (string, bool) {
	name, found := strings.CutPrefix(target, "${")
	if !found {
		return target, true
	}
	name = strings.TrimSuffix(name, "}")
	switch name {
	case "node.unique.id":
		return n.ID.String(), true
	case "node.unique.name":
		return n.Name, true
	case "node.datacenter":
		return n.Datacenter, true
	case "node.class":
		return n.NodeClass, true
	case "node.pool":
		return n.NodePool, true
	}
	if key, found := strings.CutPrefix(name, "attr."); found {
		value, ok := n.Attributes[key]
		return value, ok
	}
	if key, found := strings.CutPrefix(name, "meta."); found {
		value, ok := n.Meta[key]
		return value, ok
	}
	return "", false
}

// Unique reports whether the constraint's result can differ between nodes of one computed class.
func (c Constraint) Unique() bool {
	return strings.Contains(c.LTarget, "unique.") || strings.Contains(c.RTarget, "unique.")
}

// Matches reports whether the node meets the constraint. An invalid constraint matches no node,
// distinct_hosts matches all, and distinct_property matches those that have the property.
func (c Constraint) Matches(n *Node) bool { return c.Matcher()(n) }

// Matcher is like Matches for many nodes: it compiles versions and regular expressions once. The
// result is safe for concurrent use.
func (c Constraint) Matcher() func(*Node) bool {
	operand := canonicalOperand(c.Operand)
	switch operand {
	case OperandDistinctHosts:
		return func(*Node) bool { return true }
	case OperandIsSet, OperandIsNotSet, OperandDistinctProperty:
		return func(n *Node) bool {
			_, ok := n.Resolve(c.LTarget)
			return ok == (operand != OperandIsNotSet)
		}
	case OperandNotEqual:
		return func(n *Node) bool {
			left, lok := n.Resolve(c.LTarget)
			right, rok := n.Resolve(c.RTarget)
			return !lok || !rok || left != right
		}
	}
	if !strings.HasPrefix(c.RTarget, "${") {
		test, err := compileTest(operand, c.RTarget)
		return func(n *Node) bool {
			left, ok := n.Resolve(c.LTarget)
			return ok && err == nil && test(left)
		}
	}
	return func(n *Node) bool {
		left, lok := n.Resolve(c.LTarget)
		right, rok := n.Resolve(c.RTarget)
		if !lok || !rok {
			return false
		}
		test, err := compileTest(operand, right)
		return err == nil && test(left)
	}
}

// canonicalOperand maps operator aliases to the Operand constants. Other values are unchanged.
func canonicalOperand(operand string) string {
	switch operand {
	case "", "==", "is":
		return OperandEqual
	case "not":
		return OperandNotEqual
	case OperandSetContains:
		return OperandSetContainsAll
	}
	return operand
}

// compileTest returns a function that tests a left value against the given right one.
func compileTest(operand, right string) (func(left string) bool, error) {
	switch operand {
	case OperandEqual:
		return func(left string) bool { return left == right }, nil
	case "<", "<=", ">", ">=":
		return func(left string) bool { return satisfiesOrder(operand, compareValues(left, right)) }, nil
	case OperandVersion:
		return compileVersion(right)
	case OperandSemver:
		return compileSemver(right)
	case OperandRegexp:
		expression, err := regexp.Compile(right)
		if err != nil {
			return nil, Errorf(CodeInvalid, "compile regular expression %q: %w", right, err)
		}
		return expression.MatchString, nil
	case OperandSetContainsAll:
		return func(left string) bool {
			has := splitSet(left)
			return !slices.ContainsFunc(splitSet(right), func(item string) bool { return !slices.Contains(has, item) })
		}, nil
	case OperandSetContainsAny:
		return func(left string) bool {
			has := splitSet(left)
			return slices.ContainsFunc(splitSet(right), func(item string) bool { return slices.Contains(has, item) })
		}, nil
	}
	return nil, Errorf(CodeInvalid, "unknown operator %q", operand)
}

func splitSet(text string) []string {
	items := strings.Split(text, ",")
	for i := range items {
		items[i] = strings.TrimSpace(items[i])
	}
	return items
}

// compareValues compares two values as integers if possible, else as floats, else as strings.
func compareValues(left, right string) int {
	l, lerr := strconv.ParseInt(left, 10, 64)
	r, rerr := strconv.ParseInt(right, 10, 64)
	if lerr == nil && rerr == nil {
		return cmp.Compare(l, r)
	}
	lf, lerr := strconv.ParseFloat(left, 64)
	rf, rerr := strconv.ParseFloat(right, 64)
	if lerr == nil && rerr == nil {
		return cmp.Compare(lf, rf)
	}
	return strings.Compare(left, right)
}

// satisfiesOrder reports whether the result of a comparison satisfies the operator.
func satisfiesOrder(operator string, order int) bool {
	switch operator {
	case "", "=", "==":
		return order == 0
	case "!=":
		return order != 0
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	case ">=":
		return order >= 0
	}
	return false
}

// compileVersion compiles a list such as ">= 1.2, < 2". A version with a pre-release suffix counts
// as its release unless the list names a pre-release, because kernel versions look like
// "5.15.0-91-generic".
func compileVersion(list string) (func(string) bool, error) {
	wanted, err := version.NewConstraint(list)
	if err != nil {
		return nil, Errorf(CodeInvalid, "read version constraint %q: %w", list, err)
	}
	strict := slices.ContainsFunc(wanted, (*version.Constraint).Prerelease)
	return func(text string) bool {
		v, err := version.NewVersion(text)
		if err != nil {
			return false
		}
		return wanted.Check(v) || !strict && wanted.Check(v.Core())
	}, nil
}

// compileSemver compiles a list of semantic version comparisons. A pre-release sorts before its
// release.
func compileSemver(list string) (func(string) bool, error) {
	type bound struct {
		operator string
		version  *version.Version
	}
	var bounds []bound
	for part := range strings.SplitSeq(list, ",") {
		part = strings.TrimSpace(part)
		number := strings.TrimLeft(part, "=!<>~")
		operator := strings.TrimSpace(part[:len(part)-len(number)])
		v, err := version.NewSemver(strings.TrimSpace(number))
		if err != nil || !slices.Contains([]string{"", "=", "!=", "<", "<=", ">", ">="}, operator) {
			return nil, Errorf(CodeInvalid, "read semver constraint %q: expected a list of comparisons such as \">= 1.2.0, < 2.0.0-beta\"", list)
		}
		bounds = append(bounds, bound{operator, v})
	}
	return func(text string) bool {
		v, err := version.NewSemver(text)
		return err == nil && !slices.ContainsFunc(bounds, func(b bound) bool { return !satisfiesOrder(b.operator, v.Compare(b.version)) })
	}, nil
}

// ComputeClass returns a hash of the node's datacenter, pool, class, and non-unique attributes and
// metadata. Nodes with the same hash match the same constraints, except those on `unique.` values.
func (n *Node) ComputeClass() string {
	hash := fnv.New64a()
	write := func(parts ...string) {
		for _, part := range parts {
			hash.Write([]byte(strconv.Itoa(len(part)) + ":" + part))
		}
	}
	write(n.Datacenter, n.NodePool, n.NodeClass)
	for _, values := range []map[string]string{n.Attributes, n.Meta} {
		for _, key := range slices.Sorted(maps.Keys(values)) {
			if !strings.HasPrefix(key, "unique.") && !strings.Contains(key, ".unique.") {
				write(key, values[key])
			}
		}
		write("")
	}
	return "v1:" + strconv.FormatUint(hash.Sum64(), 16)
}
