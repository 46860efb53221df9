package messages

import (
	"go/ast"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

const faultPackage = module + "fault"

// isAdvice reports whether e is an fault.Advice, a pointer to one, or a slice of them.
func (s scope) isAdvice(e ast.Expr) bool {
	return strings.TrimLeft(s.info.TypeOf(e).String(), "*[]") == faultPackage+".Advice"
}

// advice works out the value of an expression, as far as the source shows it.
func (s scope) advice(e ast.Expr) fault.Advice {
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
		var all fault.Advice
		for _, element := range e.Elts {
			all = fault.Join(all, s.advice(element))
		}
		return all
	case *ast.CallExpr:
		if result, known := s.adviceOfCall(e); known {
			return result
		}
	}
	return fault.Do("%s", placeholder(e))
}

func (s scope) adviceOfCall(call *ast.CallExpr) (result fault.Advice, known bool) {
	function := s.callee(call)
	if function == nil {
		return result, false
	}
	switch function.FullName() {
	case faultPackage + ".Detail":
		return fault.Detail("%s", s.format(call, 0)), true
	case faultPackage + ".Risk":
		return fault.Risk("%s", s.format(call, 0)), true
	case faultPackage + ".Do":
		return fault.Do("%s", s.format(call, 0)), true
	case faultPackage + ".Text":
		return fault.Text(s.text(call.Args[0])), true
	case faultPackage + ".Run":
		return fault.Run(s.text(call.Args[0]), s.commands(call)...), true
	case faultPackage + ".SQL":
		return fault.SQL(s.text(call.Args[0]), s.commands(call)...), true
	case faultPackage + ".Join":
		return s.parts(call, 0), true
	}
	declaration := s.functions[function]
	if declaration == nil || s.depth == maxDepth || function.Pkg().Path() == faultPackage {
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
func (s scope) parts(call *ast.CallExpr, first int) (all fault.Advice) {
	for _, argument := range call.Args[first:] {
		all = fault.Join(all, s.advice(argument))
	}
	return all
}
