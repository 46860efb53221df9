package admin

// A table is captured if a row that commits now is certain to be read from the log later, even if publishing is
// delayed. This file reports the cases in which that is not yet, or no longer, so.
