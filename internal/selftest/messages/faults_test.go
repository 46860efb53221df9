package messages

import (
	"errors"
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// A site is a fault and the file that creates it.
type site struct {
	path  string
	fault *fault.Error
}

// sites returns every fault that the program creates. One whose text or code is a parameter of a helper function is
// listed for each call of that helper.
func (p *program) sites() (all []site) {
	for _, f := range p.files {
		if strings.HasPrefix(module+f.path, faultPackage+"/") {
			continue
		}
		for _, declaration := range f.syntax.Decls {
			if function, ok := declaration.(*ast.FuncDecl); ok && p.isHelper(function) {
				continue
			}
			for _, found := range (scope{program: p}).faultsIn(declaration) {
				all = append(all, site{f.path, found})
			}
		}
	}
	return all
}

// isHelper reports whether a function creates a fault whose code or finding it takes as a parameter.
func (p *program) isHelper(function *ast.FuncDecl) bool {
	const marker = "\x00"
	marked := scope{program: p, arguments: map[types.Object][]string{}, depth: maxDepth}
	for parameter := range p.info.Defs[function.Name].(*types.Func).Signature().Params().Variables() {
		marked.arguments[parameter] = []string{marker}
	}
	return slices.ContainsFunc(marked.faultsIn(function), func(f *fault.Error) bool { return f.Code == marker || f.Summary() == marker })
}

func (s scope) faultsIn(root ast.Node) (all []*fault.Error) {
	for node := range ast.Preorder(root) {
		switch node := node.(type) {
		case *ast.CompositeLit:
			switch s.info.TypeOf(node).String() {
			case faultPackage + ".Error":
				all = append(all, s.literal(node))
			case module + "sink.Refusal":
				all = append(all, s.refusal(node))
			}
		case *ast.CallExpr:
			all = append(all, s.faultsOfCall(node)...)
		}
	}
	return all
}

func (s scope) faultsOfCall(call *ast.CallExpr) []*fault.Error {
	function := s.callee(call)
	if function == nil {
		return nil
	}
	// construct reads the arguments that begin with the fix.
	construct := func(code string, exit, fix int) []*fault.Error {
		return []*fault.Error{fault.New(code, exit, s.cause(call.Args[fix+1]), s.format(call, fix+2), fault.Text(s.text(call.Args[fix])))}
	}
	switch function.FullName() {
	case faultPackage + ".New":
		exit, _ := strconv.Atoi(s.text(call.Args[1]))
		return []*fault.Error{fault.New(s.text(call.Args[0]), exit, s.cause(call.Args[2]), s.text(call.Args[3]), s.parts(call, 4))}
	case faultPackage + ".Config":
		return construct(s.text(call.Args[0]), fault.ExitConfig, 1)
	case faultPackage + ".Position":
		return construct(s.text(call.Args[0]), fault.ExitPosition, 1)
	case faultPackage + ".Refused":
		return construct(fault.CodeEventRefused, fault.ExitRefused, 0)
	}
	if declaration := s.functions[function]; s.depth < maxDepth && declaration != nil && s.isHelper(declaration) {
		return s.enter(call).faultsIn(declaration)
	}
	return nil
}

func fieldsOf(literal *ast.CompositeLit) map[string]ast.Expr {
	fields := map[string]ast.Expr{}
	for _, element := range literal.Elts {
		pair := element.(*ast.KeyValueExpr)
		fields[pair.Key.(*ast.Ident).Name] = pair.Value
	}
	return fields
}

// refusal returns the fault with which a rejected event stops publishing.
func (s scope) refusal(literal *ast.CompositeLit) *fault.Error {
	fields := fieldsOf(literal)
	const headline = "an event was rejected"
	cause := fmt.Errorf("%s: %s", s.text(fields["Reason"]), s.text(fields["Detail"]))
	if fields["Advice"] != nil {
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, cause, headline, s.advice(fields["Advice"]))
	}
	return fault.Refused(s.text(fields["Fix"]), cause, headline)
}

func (s scope) literal(literal *ast.CompositeLit) *fault.Error {
	fields := fieldsOf(literal)
	exit, _ := strconv.Atoi(s.text(fields["Exit"])) // 0 if it is not a constant
	return fault.New(s.text(fields["Code"]), exit, s.cause(fields["Err"]), s.text(fields["Found"]))
}

func (s scope) cause(e ast.Expr) error {
	if e == nil || s.text(e) == "<nil>" {
		return nil
	}
	return errors.New("<cause>")
}
