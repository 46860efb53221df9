package messages

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// A scope works out the text of expressions, as far as the source shows it.
type scope struct {
	*program
	// arguments has the texts of the enclosing function's parameters: one each, or any number for a variadic one.
	arguments map[types.Object][]string
	// passed has the values of its parameters that are advice.
	passed map[types.Object]fault.Advice
	depth  int
}

// maxDepth limits how many calls deep a text is followed.
const maxDepth = 4

func (s scope) text(e ast.Expr) string {
	if value := s.info.Types[e].Value; value != nil {
		if value.Kind() == constant.String {
			return constant.StringVal(value)
		}
		if s.info.TypeOf(e).String() == "time.Duration" {
			return "<duration>"
		}
		return value.String()
	}
	switch e := e.(type) {
	case nil:
		return ""
	case *ast.BinaryExpr:
		if e.Op == token.ADD && s.isString(e) {
			return s.text(e.X) + s.text(e.Y)
		}
	case *ast.Ident:
		if given := s.arguments[s.info.Uses[e]]; len(given) == 1 {
			return given[0]
		}
		if value := s.values[s.info.Uses[e]]; value != nil && s.isString(e) {
			return s.preferName(e, s.text(value))
		}
	case *ast.CallExpr:
		if text, known := s.result(e); known {
			return text
		}
	}
	return placeholder(e)
}

// preferName returns the variable's placeholder if its first value says less.
func (s scope) preferName(variable *ast.Ident, text string) string {
	if text == "" || isPlaceholder(text) {
		return placeholder(variable)
	}
	return text
}

func (s scope) isString(e ast.Expr) bool {
	return types.Identical(s.info.TypeOf(e), types.Typ[types.String])
}

// result returns the text that a call returns: for a function of this module, that of its last statement.
func (s scope) result(call *ast.CallExpr) (text string, known bool) {
	function := s.callee(call)
	if function == nil || !s.isString(call) {
		return "", false
	}
	switch name := function.Name(); {
	case name == "Sprintf":
		return s.format(call, 0), true
	case name == "TrimSpace", name == "ShellWord":
		return s.text(call.Args[0]), true
	case name == "ShellQuote":
		return "'" + s.text(call.Args[0]) + "'", true
	case strings.HasSuffix(function.FullName(), "kafkaconn.Cluster).Command"):
		return s.text(call.Args[0]) + " <arguments>", true
	}
	declaration := s.functions[function]
	if declaration == nil || s.depth == maxDepth {
		return "", false
	}
	last, ok := declaration.Body.List[len(declaration.Body.List)-1].(*ast.ReturnStmt)
	if !ok || len(last.Results) != 1 {
		return "", false
	}
	text = s.enter(call).text(last.Results[0])
	return text, strings.Contains(text, " ") // a single word is a name, for which the call's own placeholder is clearer
}

// enter returns the scope of the called function's body.
func (s scope) enter(call *ast.CallExpr) scope {
	inner := scope{s.program, map[types.Object][]string{}, map[types.Object]fault.Advice{}, s.depth + 1}
	parameters := s.callee(call).Signature().Params()
	for i, text := range s.texts(call, 0) {
		parameter := parameters.At(min(i, parameters.Len()-1))
		inner.arguments[parameter] = append(inner.arguments[parameter], text)
	}
	for i, argument := range call.Args {
		if s.isAdvice(argument) {
			parameter := parameters.At(min(i, parameters.Len()-1))
			inner.passed[parameter] = fault.Join(inner.passed[parameter], s.advice(argument))
		}
	}
	return inner
}

// texts returns the texts of a call's arguments, beginning with the one at first.
func (s scope) texts(call *ast.CallExpr, first int) (all []string) {
	for i, argument := range call.Args[first:] {
		name, isName := argument.(*ast.Ident)
		isSpread := call.Ellipsis.IsValid() && first+i == len(call.Args)-1
		if isSpread && isName {
			return append(all, s.arguments[s.info.Uses[name]]...)
		}
		all = append(all, s.text(argument))
	}
	return all
}

var verb = regexp.MustCompile(`%[-+#.\d]*(?:\[(\d+)\])?([a-zA-Z%])`)

// format imitates fmt.Sprintf for a call whose format is the argument at that index.
func (s scope) format(call *ast.CallExpr, index int) string {
	operands := s.texts(call, index+1)
	next := 0
	return verb.ReplaceAllStringFunc(s.text(call.Args[index]), func(v string) string {
		match := verb.FindStringSubmatch(v)
		if match[2] == "%" {
			return "%"
		}
		if explicit, err := strconv.Atoi(match[1]); err == nil {
			next = explicit - 1
		}
		text := "<value>"
		if next < len(operands) {
			text = operands[next]
		}
		next++
		if match[2] == "q" {
			return `"` + text + `"`
		}
		return text
	})
}

// placeholder names an expression by its most telling identifier.
func placeholder(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return "<" + e.Name + ">"
	case *ast.SelectorExpr:
		return placeholder(e.Sel)
	case *ast.IndexExpr:
		return placeholder(e.X)
	case *ast.CallExpr:
		if method, ok := e.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "Format" {
			return "<time>"
		}
		if len(e.Args) > 0 {
			return placeholder(e.Args[0])
		}
		if method, ok := e.Fun.(*ast.SelectorExpr); ok && (method.Sel.Name == "String" || method.Sel.Name == "Dated") {
			return placeholder(method.X)
		}
		return placeholder(e.Fun)
	}
	return "<value>"
}

var onlyPlaceholder = regexp.MustCompile(`^<\w+>$`)

func isPlaceholder(text string) bool { return onlyPlaceholder.MatchString(text) }
