FROM python:3.11-slim-bookworm
RUN pip install --no-cache-dir "psycopg[binary]==3.3.11"
COPY shop.py release /
CMD ["python", "/shop.py", "web"]
