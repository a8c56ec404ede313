"""CherryPy keeps its sessions in memory."""

import os
import time

import cherrypy


class Portal:
    @cherrypy.expose
    def login(self, name):
        cherrypy.session["name"] = name
        return "welcome"

    @cherrypy.expose
    def account(self, seconds):
        if "name" not in cherrypy.session:
            raise cherrypy.HTTPRedirect("/login")
        time.sleep(float(seconds))
        return cherrypy.session["name"]


cherrypy.config.update({"server.socket_port": int(os.environ["PORT"]), "environment": "production"})
cherrypy.quickstart(Portal(), config={"/": {"tools.sessions.on": True}})
