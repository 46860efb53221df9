// Package doccheck keeps the manual consistent with the code. Only tests use it.
package doccheck
