package mysql

// PlaceMode is the former name of PositionMode.
//
// Deprecated: Use PositionMode.
type PlaceMode = PositionMode

// The former names of the PositionMode values.
//
// Deprecated: Use PositionAuto, PositionGTID and PositionFile.
const (
	PlaceAuto = PositionAuto
	PlaceGTID = PositionGTID
	PlaceFile = PositionFile
)
