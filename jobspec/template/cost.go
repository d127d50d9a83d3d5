// This file estimates the cost and result size of template functions.

package template

import (
	"math"
	"reflect"
	"regexp"
	"strings"
)

// callCost returns a function's fixed cost in steps, in addition to the cost of its arguments.
func callCost(name string) int {
	switch name {
	case "sprig_bcrypt", "sprig_htpasswd", "sprig_derivePassword":
		return maxWork / 100
	case "sprig_genPrivateKey", "sprig_genCA", "sprig_genCAWithKey", "sprig_genSelfSignedCert", "sprig_genSelfSignedCertWithKey",
		"sprig_genSignedCert", "sprig_genSignedCertWithKey", "sprig_buildCustomCert":
		return maxWork / 10
	case "sockaddr":
		return maxWork / 1000
	}
	return 0
}

// maxResultSize returns an upper bound in bytes for the result of a function that can amplify its
// input, so that it can be rejected before the call.
func maxResultSize(name string, args []any) int {
	switch name {
	case "indent", "sprig_indent", "sprig_nindent":
		return saturatingMul(numberAt(args, 0), 2+strings.Count(textAt(args, 1), "\n"))
	case "sprig_repeat":
		return saturatingMul(numberAt(args, 0), len(textAt(args, 1)))
	case "join", "sprig_join":
		return saturatingMul(len(textAt(args, 0)), lengthAt(args, 1))
	case "replaceAll", "sprig_replace":
		return saturatingMul(1+strings.Count(textAt(args, 2), textAt(args, 0)), len(textAt(args, 1)))
	case "regexReplaceAll":
		return regexReplaceSize(textAt(args, 0), textAt(args, 1), textAt(args, 2))
	case "sprig_regexReplaceAll", "sprig_mustRegexReplaceAll", "sprig_regexReplaceAllLiteral", "sprig_mustRegexReplaceAllLiteral":
		return regexReplaceSize(textAt(args, 0), textAt(args, 2), textAt(args, 1))
	case "sprig_wrapWith":
		return saturatingMul(1+len(textAt(args, 2))/max(1, numberAt(args, 0)), len(textAt(args, 1)))
	case "split", "splitToMap", "sprig_split", "sprig_splitList", "sprig_splitn":
		return saturatingMul(1+strings.Count(textAt(args, len(args)-1), textAt(args, 0)), 16)
	case "sprig_regexSplit", "sprig_mustRegexSplit", "sprig_regexFindAll", "sprig_mustRegexFindAll":
		return saturatingMul(len(textAt(args, 1)), 16)
	case "parseJSON", "parseYAML", "sprig_fromJson", "sprig_mustFromJson":
		return saturatingMul(len(textAt(args, 0)), 8)
	case "sprig_until":
		return sequenceSize(0, numberAt(args, 0), 1)
	case "sprig_untilStep":
		return sequenceSize(numberAt(args, 0), numberAt(args, 1), numberAt(args, 2))
	case "sprig_seq":
		switch len(args) {
		case 1:
			return sequenceSize(1, numberAt(args, 0), 1)
		case 2:
			return sequenceSize(numberAt(args, 0), numberAt(args, 1), 1)
		case 3:
			return sequenceSize(numberAt(args, 0), numberAt(args, 2), numberAt(args, 1))
		}
	case "printf":
		return printfSize(args)
	}
	return 0
}

// sequenceSize estimates the size of a sequence of numbers.
func sequenceSize(from, to, by int) int {
	distance := math.Abs(float64(to) - float64(from))
	return int(min(2*maxValueBytes, 20*distance/max(1, math.Abs(float64(by)))))
}

func textAt(args []any, at int) string {
	if at < 0 || at >= len(args) {
		return ""
	}
	text, _ := unwrapItem(args[at]).(string)
	return text
}

func numberAt(args []any, at int) int {
	if at < 0 || at >= len(args) {
		return 0
	}
	n, ok := convertArg(args[at], typeInt)
	if !ok {
		return 0
	}
	return int(n.Int())
}

func lengthAt(args []any, at int) int {
	if at >= len(args) || args[at] == nil {
		return 0
	}
	if v := reflect.ValueOf(args[at]); v.Kind() == reflect.Slice {
		return v.Len()
	}
	return 0
}

// saturatingMul multiplies non-negative numbers. It saturates at a value that always exceeds the
// budget.
func saturatingMul(a, b int) int {
	if a <= 0 || b <= 0 {
		return 0
	}
	if a > 2*maxValueBytes/b {
		return 2 * maxValueBytes
	}
	return a * b
}

// regexReplaceSize returns an upper bound for the text that a regular expression replacement
// inserts.
func regexReplaceSize(expression, by, text string) int {
	re, err := regexp.Compile(expression)
	if err != nil {
		return 0
	}
	matched, matches := 0, re.FindAllStringIndex(text, -1)
	for _, m := range matches {
		matched += m[1] - m[0]
	}
	return min(2*maxValueBytes, saturatingMul(len(matches), len(by))+saturatingMul(strings.Count(by, "$"), matched))
}

// printfSize returns an upper bound for the output that a format adds through its widths and
// repeated arguments.
func printfSize(args []any) int {
	format := textAt(args, 0)
	largest := 0
	for _, arg := range args[min(1, len(args)):] {
		size, _ := estimateSize(arg)
		largest = max(largest, size)
	}
	size := 0
	for _, verb := range strings.Split(format, "%")[1:] {
		width := 0
		for _, c := range []byte(verb[:min(len(verb), 32)]) {
			if c == '*' {
				size += 1_000_000
			} else if c == '[' {
				size += largest
			}
			if c < '0' || c > '9' {
				size += min(width, 1_000_000)
				width = 0
				if c != '.' && c != '[' && c != ']' && c != '*' && c != '+' && c != '-' && c != ' ' && c != '#' {
					break
				}
				continue
			}
			width = min(10*width+int(c-'0'), 1_000_000)
		}
		size = min(size, 2*maxValueBytes)
	}
	return size
}
