// Package doccheck holds the tests that keep the manual consistent with the code.
package doccheck
