"""What raftctl needs from MySQL servers, as one table (`table.py`). Pure: server facts in, violations out."""
