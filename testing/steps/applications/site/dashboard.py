"""Streamlit keeps an upload in the memory of the process that has the user's WebSocket."""

import streamlit

if upload := streamlit.file_uploader("Data"):
    streamlit.write(f"got {upload.name} with {len(upload.getvalue())} bytes")
