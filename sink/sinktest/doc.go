// Package sinktest provides the contract suite that every sink must pass, and a scriptable fake sink.
package sinktest
