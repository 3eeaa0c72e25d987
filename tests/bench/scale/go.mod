module rallypoint/scale

go 1.27
