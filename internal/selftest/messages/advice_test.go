package messages

import (
	"go/ast"
	"strings"

	"github.com/outboxd/outboxd/internal/base/advice"
)

const (
	advicePackage  = module + "internal/base/advice"
	messagePackage = module + "internal/base/message"
)

// isAdvice reports whether e is an advice.Advice, a pointer to one, or a slice of them.
func (s scope) isAdvice(e ast.Expr) bool {
	return strings.TrimLeft(s.info.TypeOf(e).String(), "*[]") == advicePackage+".Advice"
}

// advice works out the value of an expression, as far as the source shows it.
func (s scope) advice(e ast.Expr) advice.Advice {
	switch e := e.(type) {
	case *ast.UnaryExpr:
		return s.advice(e.X)
	case *ast.SelectorExpr:
		return s.advice(e.Sel)
	case *ast.Ident:
		if passed, ok := s.passed[s.info.Uses[e]]; ok {
			return passed
		}
		if value := s.values[s.info.Uses[e]]; value != nil {
			return s.advice(value)
		}
	case *ast.CompositeLit:
		if !strings.HasPrefix(s.info.TypeOf(e).String(), "[]") {
			break
		}
		var all advice.Advice
		for _, element := range e.Elts {
			all = advice.Join(all, s.advice(element))
		}
		return all
	case *ast.CallExpr:
		if result, known := s.adviceOfCall(e); known {
			return result
		}
	}
	return advice.Do("%s", placeholder(e))
}

func (s scope) adviceOfCall(call *ast.CallExpr) (result advice.Advice, known bool) {
	function := s.callee(call)
	if function == nil {
		return result, false
	}
	switch function.FullName() {
	case advicePackage + ".Detail":
		return advice.Detail("%s", s.format(call, 0)), true
	case advicePackage + ".Risk":
		return advice.Risk("%s", s.format(call, 0)), true
	case advicePackage + ".Do":
		return advice.Do("%s", s.format(call, 0)), true
	case advicePackage + ".Run":
		return advice.Run(s.text(call.Args[0]), s.commands(call)...), true
	case advicePackage + ".SQL":
		return advice.SQL(s.text(call.Args[0]), s.commands(call)...), true
	case advicePackage + ".Join":
		return s.parts(call, 0), true
	}
	declaration := s.functions[function]
	if declaration == nil || s.depth == maxDepth || function.Pkg().Path() == advicePackage || function.Pkg().Path() == messagePackage {
		return result, false
	}
	last, ok := declaration.Body.List[len(declaration.Body.List)-1].(*ast.ReturnStmt)
	if !ok || len(last.Results) != 1 {
		return result, false
	}
	return s.enter(call).advice(last.Results[0]), true
}

// commands returns the arguments after the text of a step.
func (s scope) commands(call *ast.CallExpr) []string {
	if texts := s.texts(call, 1); len(texts) > 0 {
		return texts
	}
	return []string{placeholder(call.Args[len(call.Args)-1])}
}

// parts joins a call's arguments, beginning with the one at first.
func (s scope) parts(call *ast.CallExpr, first int) (all advice.Advice) {
	for _, argument := range call.Args[first:] {
		all = advice.Join(all, s.advice(argument))
	}
	return all
}
