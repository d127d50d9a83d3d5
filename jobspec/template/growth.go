package template

import (
	"math"
	"reflect"
	"regexp"
	"strings"
)

// price is what a call costs besides what it handles, in steps.
func price(name string) int {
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

// growth says of functions that can make much of little how many bytes that will be at most, before they do.
func growth(name string, args []any) int {
	switch name {
	case "indent", "sprig_indent", "sprig_nindent":
		return times(numberAt(args, 0), 2+strings.Count(textAt(args, 1), "\n"))
	case "sprig_repeat":
		return times(numberAt(args, 0), len(textAt(args, 1)))
	case "join", "sprig_join":
		return times(len(textAt(args, 0)), lengthAt(args, 1))
	case "replaceAll", "sprig_replace":
		return times(1+strings.Count(textAt(args, 2), textAt(args, 0)), len(textAt(args, 1)))
	case "regexReplaceAll":
		return expanded(textAt(args, 0), textAt(args, 1), textAt(args, 2))
	case "sprig_regexReplaceAll", "sprig_mustRegexReplaceAll", "sprig_regexReplaceAllLiteral", "sprig_mustRegexReplaceAllLiteral":
		return expanded(textAt(args, 0), textAt(args, 2), textAt(args, 1))
	case "sprig_wrapWith":
		return times(1+len(textAt(args, 2))/max(1, numberAt(args, 0)), len(textAt(args, 1)))
	case "split", "splitToMap", "sprig_split", "sprig_splitList", "sprig_splitn":
		return times(1+strings.Count(textAt(args, len(args)-1), textAt(args, 0)), 16)
	case "sprig_regexSplit", "sprig_mustRegexSplit", "sprig_regexFindAll", "sprig_mustRegexFindAll":
		return times(len(textAt(args, 1)), 16)
	case "parseJSON", "parseYAML", "sprig_fromJson", "sprig_mustFromJson":
		return times(len(textAt(args, 0)), 8)
	case "sprig_until":
		return steps(0, numberAt(args, 0), 1)
	case "sprig_untilStep":
		return steps(numberAt(args, 0), numberAt(args, 1), numberAt(args, 2))
	case "sprig_seq":
		switch len(args) {
		case 1:
			return steps(1, numberAt(args, 0), 1)
		case 2:
			return steps(numberAt(args, 0), numberAt(args, 1), 1)
		case 3:
			return steps(numberAt(args, 0), numberAt(args, 2), numberAt(args, 1))
		}
	case "printf":
		return formatted(args)
	}
	return 0
}

// steps is about what the numbers between two take.
func steps(from, to, by int) int {
	distance := math.Abs(float64(to) - float64(from))
	return int(min(2*maxMade, 20*distance/max(1, math.Abs(float64(by)))))
}

func textAt(args []any, at int) string {
	if at < 0 || at >= len(args) {
		return ""
	}
	text, _ := plain(args[at]).(string)
	return text
}

func numberAt(args []any, at int) int {
	if at < 0 || at >= len(args) {
		return 0
	}
	n, ok := as(args[at], typeInt)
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

// times multiplies what is not negative, up to a number that is always too much.
func times(a, b int) int {
	if a <= 0 || b <= 0 {
		return 0
	}
	if a > 2*maxMade/b {
		return 2 * maxMade
	}
	return a * b
}

// expanded is the most that a replacement by a regular expression can make.
func expanded(expression, by, text string) int {
	re, err := regexp.Compile(expression)
	if err != nil {
		return 0
	}
	matched, matches := 0, re.FindAllStringIndex(text, -1)
	for _, m := range matches {
		matched += m[1] - m[0]
	}
	return min(2*maxMade, times(len(matches), len(by))+times(strings.Count(by, "$"), matched))
}

// formatted is the most that a format can make: of its widths, and of arguments that it has more than once.
func formatted(args []any) int {
	format := textAt(args, 0)
	largest := 0
	for _, arg := range args[min(1, len(args)):] {
		size, _ := weigh(arg)
		largest = max(largest, size)
	}
	made := 0
	for _, verb := range strings.Split(format, "%")[1:] {
		width := 0
		for _, c := range []byte(verb[:min(len(verb), 32)]) {
			if c == '*' {
				made += 1_000_000
			} else if c == '[' {
				made += largest
			}
			if c < '0' || c > '9' {
				made += min(width, 1_000_000)
				width = 0
				if c != '.' && c != '[' && c != ']' && c != '*' && c != '+' && c != '-' && c != ' ' && c != '#' {
					break
				}
				continue
			}
			width = min(10*width+int(c-'0'), 1_000_000)
		}
		made = min(made, 2*maxMade)
	}
	return made
}
